// The API client, which all pages use to reach the member.

/** Request timeout; longer than the member's own request timeout. */
const WAIT_MAX_MS = 15000;

/** An API error: `code`, `message` and `hint`. The code `unreachable` is generated in the browser. */
export class Refused extends Error {
  constructor({ code, error, hint }) {
    super(error);
    Object.assign(this, { code, hint });
  }
}

export const session = {
  me: null,
  /** The error that forced the latest reads to use this member's local state instead of the leader's, if any. */
  leaderless: null,
  /** How often the cache, and `leaderless` with it, has been cleared. */
  round: 0,
};
export const isOwner = () => Boolean(session.me?.project);
export const mayOrder = () => session.me.role !== 'reader';
export const isAdmin = () => session.me.role === 'admin';

export async function send(method, path, body) {
  const request = { method, signal: AbortSignal.timeout(WAIT_MAX_MS) };
  if (method !== 'GET') Object.assign(request, { headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(body) });
  let response, answer;
  try {
    response = await fetch(path, request);
    answer = await (response.headers.get('Content-Type') === 'application/json' ? response.json() : response.text());
  } catch {
    throw new Refused(method === 'GET'
      ? { code: 'unreachable', error: 'this member does not answer', hint: 'check your network, or use another member' }
      : { code: 'outcome_unknown', error: 'no answer came, so this may or may not have been done', hint: 'look at the events before you try again' });
  }
  if (response.ok) return answer;
  throw new Refused(answer.code ? answer : { code: 'broken', error: `the member answered with status ${response.status}`, hint: 'see its log' });
}

export function withQuery(path, query) {
  const given = Object.entries(query).filter(([, value]) => value);
  return given.length ? `${path}?${new URLSearchParams(given)}` : path;
}

const answers = new Map();

/** Sends a GET request, cached until the next `forget`. Without a leader it falls back to this member's local state. */
export function get(path, query = {}) {
  const url = withQuery(path, query);
  if (!answers.has(url)) {
    const answer = send('GET', url).catch((error) => {
      if (!['no_quorum', 'not_yet'].includes(error.code)) throw error;
      session.leaderless = error;
      return send('GET', withQuery(path, { ...query, local: true }));
    });
    answer.catch(() => answers.delete(url));
    answers.set(url, answer);
  }
  return answers.get(url);
}

/** Clears the cache. Keeps history responses unless `history` is set: they change only with an event, and are expensive. */
export function forget({ history }) {
  session.leaderless = null;
  session.round += 1;
  for (const url of answers.keys()) if (history || !/^\/v1\/(events|refusals)/.test(url)) answers.delete(url);
}

export async function row(list, name) {
  const { rows } = await get(`/v1/search/${list}`, { name, limit: 1 });
  if (!rows.length) throw new Refused({ code: 'not_there', error: `there is no ${list.slice(0, -1)} ${name}` });
  return rows[0];
}
