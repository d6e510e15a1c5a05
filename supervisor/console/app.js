// The application shell: the signed-in user, routing, and the live indicator.
// A page is a function of the name in its URL and of `view`, which holds the user's input and selections on that page.

import { Refused, forget, get, isOwner, send, session } from './api.js';
import { $, h, icon, show } from './dom.js';
import { follow } from './live.js';
import { problemText } from './orders.js';
import { overviewPage, verdict } from './overview.js';
import { crumb, head } from './parts.js';
import { cap, clock, forOwner, sum } from './words.js';

/** Modules that load after the overview's first paint. They are all requested in parallel. */
const LATER = ['events', 'failovers', 'instance', 'lists', 'map', 'members', 'node', 'policies', 'providers', 'users', 'waterfall'];
let modules;
const loadPages = () => (modules ??= Promise.all(LATER.map((name) => import(`./${name}.js`))).then((all) => Object.assign({}, ...all)));
const later = (page) => async (name, chosen) => (await loadPages())[page](name, chosen);

const PAGES = new Map(Object.entries({
  '': { title: 'Overview', list: overviewPage },
  map: { title: 'Map', list: later('mapPage') },
  nodes: { title: 'Nodes', list: later('nodesPage'), one: later('nodePage') },
  instances: { title: 'Instances', owners: 'Instances', list: later('instancesPage'), one: later('instancePage') },
  failovers: { title: 'Failovers', owners: 'Failovers', list: later('failoversPage'), one: later('failoverPage') },
  events: { title: 'Events', owners: 'Events', list: later('eventsPage') },
  policies: { title: 'Policies', list: later('policiesPage'), one: later('policyPage') },
  providers: { title: 'Providers', list: later('providersPage') },
  members: { title: 'Members', list: later('membersPage') },
  users: { title: 'Users', list: later('usersPage') },
  held: { tab: 'failovers', one: later('heldPage') },
  refusals: { tab: 'failovers', one: later('refusalPage') },
}));

let view, overview;
/** Sequence numbers of the latest render that was started, and of the one on screen. */
let begun = 0, shown = 0;
/** The time of the last live response, and the error that has prevented a newer one. */
let liveAt = null, trouble = null;

function address() {
  const [, section = '', name = ''] = location.hash.match(/^#\/([^/]*)\/?(.*)/) ?? [];
  return isOwner() && !PAGES.get(section)?.owners ? ['instances', ''] : [section, name];
}

async function content(section, name) {
  try {
    const page = /^([a-z0-9][\w.-]*)?$/.test(name) && PAGES.get(section)?.[name ? 'one' : 'list'];
    if (!page) throw new Refused({ code: 'not_there', error: 'there is no such page' });
    return await page(name, view);
  } catch (error) {
    if (!['not_there', 'bad_request'].includes(error.code)) throw error;
    return [crumb('', 'Start'), head(cap(error.message), 'It may have been deleted.')];
  }
}

function banner() {
  const { others } = session.me;
  const offer = trouble.code === 'unreachable' && others.length > 0
    && h('ul', { class: 'row' }, h('li', {}, 'Other members:'), others.map((url) => h('li', {}, h('a', { class: 'button', href: `${url}/${location.hash}` }, new URL(url).host))));
  const what = trouble === session.leaderless ? 'No leader answers. You see what this member last knew. '
    : [problemText(trouble), liveAt && ` What you see is from ${clock(liveAt)} UTC. `];
  return h('div', { class: 'banner' }, icon('warn', 'warn'), h('div', {}, h('b', {}, 'Not live. '), what, 'This page keeps trying. Meanwhile it gives no orders.', offer));
}

function drawFrame() {
  const { name, project, cluster } = session.me, [section] = address();
  const [shape, tone, short] = overview ? verdict(overview) : [];
  const critical = overview && sum(overview.instances) && overview.problems.filter(({ severity }) => severity === 'critical').length;
  const signOut = () => send('DELETE', '/v1/session').then(() => location.reload(), (error) => { trouble = error; drawFrame(); });
  show($('top'),
    h('a', { class: 'brand cut', href: '#/' }, project ? `Tenant ${project}` : cluster),
    h('a', { class: `verdict ${trouble ? 'rest' : tone}`, href: '#/', hidden: !short }, short && [icon(shape), h('span', {}, short)]),
    h('span', { class: 'live', id: 'live' }, trouble ? [icon('no', 'bad'), h('b', { class: 'bad' }, 'Not live')]
      : [icon('running', 'ok'), h('span', {}, 'Live', h('span', { class: 'long' }, `, ${clock(liveAt)} UTC`))]),
    h('span', { class: 'who cut small muted' }, project ? forOwner(name) : name),
    h('button', { class: 'plain', onclick: signOut }, 'Sign out'));
  show($('banner'), trouble && banner());
  // Disable the order buttons while the page is not live. The next live render enables them again.
  if (trouble) for (const button of $('main').querySelectorAll('[data-order]')) button.disabled = true;
  const tabs = [...PAGES].map(([to, page]) => [to, isOwner() ? page.owners : page.title]).filter(([, title]) => title);
  $('nav').hidden = false;
  show($('nav'), h('ul', {}, tabs.map(([to, title]) => h('li', {}, h('a', { href: `#/${to}`, 'aria-current': to === (PAGES.get(section)?.tab ?? section) ? 'page' : null },
    title, !to && critical > 0 && h('span', { class: 'n bad' }, critical, h('span', { class: 'vh' }, ' critical')))))));
}

/** Renders the page and returns whether it is live; if not, the old content stays. Renders caused by user input do not wait for the overview. */
async function draw({ isChosen = false } = {}) {
  const mine = ++begun, drawn = view, { round } = session;
  try {
    const [body, summary] = await Promise.all([content(...address()), isChosen || isOwner() ? overview : get('/v1/overview')]);
    if (mine < shown || drawn !== view || !session.me) return true;
    shown = mine;
    if (!isChosen) {
      overview = summary;
      // A refresh that began meanwhile has cleared `leaderless`, so these answers may be local ones.
      if (session.leaderless || round === session.round) trouble = session.leaderless;
      if (!trouble) liveAt = overview?.now ?? Date.now();
    }
    if (!view.isShown) $('main').replaceChildren();
    show($('main'), body);
    const heading = $('main').querySelector('h1');
    document.title = `${heading.textContent} · ${session.me.cluster}`;
    if (!view.isShown && view.takesFocus) {
      scrollTo(0, 0);
      heading.focus({ preventScroll: true });
    }
    view.isShown = true;
  } catch (error) {
    if (!session.me) return true;
    if (error.code === 'not_authenticated') {
      // Reload, so that no data from the ended session stays in the page.
      session.me = null;
      location.reload();
      return true;
    }
    if (!(error instanceof Refused)) reportError(error);
    if (mine >= shown) trouble = error;
  }
  drawFrame();
  return !trouble;
}

async function refresh(what) {
  if (!session.me) return true;
  forget(what);
  // The role may have changed, or another tab may have signed in as another user.
  const [me, isLive] = await Promise.all([get('/v1/me').catch(() => session.me), draw()]);
  if (me && session.me && ['name', 'role', 'project'].some((key) => me[key] !== session.me[key])) location.reload();
  return isLive;
}

function open(takesFocus) {
  view = { q: '', pages: [], takesFocus, set(changes) { Object.assign(this, changes); draw({ isChosen: true }); } };
  return draw();
}

/** Redeems a sign-in code. The code is first removed from the URL, to keep it out of the browser history. */
async function redeem() {
  const [, code] = location.hash.match(/^#code=(.*)/) ?? [];
  if (!code) return null;
  history.replaceState(null, '', '#/');
  return send('POST', '/v1/session', { code });
}

async function start() {
  let refusal;
  const note = (error) => { refusal = error; };
  // index.html preloads both requests. The overview request fails for owners and before sign-in, and is then not cached.
  const early = Promise.allSettled([send('GET', '/v1/session'), get('/v1/overview')]);
  if (/^#\/./.test(location.hash)) loadPages();
  const me = await redeem().catch(note);
  const [{ value: welcome, reason }] = await early;
  if (me) forget({ history: true });
  refusal ??= reason;
  session.me = me ?? welcome?.me;
  if (!session.me) return show($('main'), (await import('./sign-in.js')).signIn(welcome?.clouds ?? [], refusal));
  await open(false);
  follow(refresh, () => {
    trouble = new Refused({ code: 'unreachable', error: 'this member has been silent for 12 s' });
    drawFrame();
  });
  // Load the other pages now, while the member is reachable and still runs the same release.
  requestAnimationFrame(() => setTimeout(loadPages));
}

$('skip').onclick = (event) => { event.preventDefault(); $('main').focus(); };
addEventListener('hashchange', () => {
  if (location.hash.startsWith('#code=')) location.reload();
  else if (session.me) {
    forget({ history: false });
    open(true);
  }
});
addEventListener('keydown', (event) => {
  if (event.key !== '/' || !$('search') || $('dialog').open || event.target.matches('input, select')) return;
  event.preventDefault();
  $('search').focus();
});
start();
