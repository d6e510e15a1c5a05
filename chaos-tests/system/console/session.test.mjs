// Signing in, what ends a session, and what other sites can do with one.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { existsSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import * as http from 'node:http';
import * as https from 'node:https';
import { json } from 'node:stream/consumers';
import test from 'node:test';
import { createGunzip } from 'node:zlib';
import { audit } from './audit.mjs';
import { Cluster, HOST, apiOf, consoleOf, crowd } from './cluster.mjs';
import { ROOT, until } from './support.mjs';

async function listen(t, server) {
  await once(server.listen(0, HOST), 'listening');
  t.after(() => { server.close(); server.closeAllConnections(); });
  return `${HOST}:${server.address().port}`;
}

/** A Keystone of recorded answers that knows ann of the project shop. */
function keystone() {
  const recorded = (name) => JSON.parse(readFileSync(`${ROOT}/openstack/testdata/${name}.json`)).exchanges[0].answer.body;
  return http.createServer(async (request, response) => {
    const answer = (status, body, token = '') => response.writeHead(status, { 'x-subject-token': token }).end(JSON.stringify(body));
    if (request.method === 'GET') {
      if (request.headers['x-subject-token'] !== 'token-of-ann') return answer(404, recorded('subject_absent'));
      const { token } = recorded('subject');
      const ann = { user: { ...token.user, name: 'ann' }, project: { ...token.project, id: 'aaaa' }, expires_at: '2999-01-01T00:00:00.000000Z' };
      return answer(200, { token: { ...token, ...ann } });
    }
    const { identity, scope } = (await json(request)).auth, user = identity.password?.user;
    if (!user) return answer(201, recorded('enter'), 'token-of-members');
    const isAnn = user.name === 'ann' && user.password === 'secret-word' && scope.project.name === 'shop' && user.domain.name === 'Default';
    return isAnn ? answer(201, recorded('enter'), 'token-of-ann') : answer(401, recorded('enter_wrong_password'));
  });
}

test('sessions', async (t) => {
  const cluster = await Cluster.start(t, 'session', 2);
  const { browser } = cluster;
  const step = (name, body) => browser.step(t, name, body);
  const isArmed = async () => (await cluster.api('/v1/status')).armed.armed;
  const follower = 3 - await cluster.leader(), at = consoleOf(follower);
  const signIn = (body) => cluster.request(`${at}/v1/session`, { method: 'POST', body });
  const cookieOf = async (token) => (await signIn({ token })).headers['set-cookie'][0].split(';')[0];
  const token = await cluster.token('eve', 'operator');

  await step('without a session there is the page and nothing else', async () => {
    for (const path of ['/v1/overview', '/v1/events', '/metrics', '/openapi.json', '/nowhere']) {
      const asked = await cluster.request(at + path, { admin: true, headers: { authorization: `Bearer ${token}` } });
      assert.equal(asked.status, 401, path);
    }
    assert.deepEqual((await cluster.request(`${at}/v1/session`)).json, { me: null, clouds: [] });
    for (const file of readdirSync(`${ROOT}/supervisor/console`).filter((name) => name.includes('.'))) {
      const url = `${at}/${file.replace('index.html', '')}`, { status, headers } = await cluster.request(url);
      assert.equal(status, 200, file);
      assert.match(headers['content-security-policy'], /^default-src 'none';(?!.*unsafe).*frame-ancestors 'none'; require-trusted-types-for/);
      assert.deepEqual([headers['x-content-type-options'], headers['referrer-policy'], headers['cache-control']], ['nosniff', 'no-referrer', 'no-cache']);
      assert.equal((await cluster.request(url, { headers: { 'if-none-match': headers.etag } })).status, 304);
    }
  });

  await step('hactl console opens a link that works once', async () => {
    writeFileSync(`${cluster.dir}/xdg-open`, '#!/bin/sh\necho "$1" > opening && mv opening opened\n', { mode: 0o755 });
    const [link] = (await cluster.run('hactl', ['console'], { DISPLAY: 'none', PATH: `${cluster.dir}:${process.env.PATH}` })).split('\n');
    await until('the link is opened', () => existsSync(`${cluster.dir}/opened`));
    assert.equal(cluster.read('opened').trim(), link);
    const page = await browser.open(link);
    await page.shows('admin', '.who');
    assert.deepEqual(await page.run(() => [location.hash, document.cookie]), ['#/', '']);
    const { cookies: [{ name, secure, httpOnly, sameSite, path }] } = await page.call('Network.getCookies');
    assert.deepEqual({ name, secure, httpOnly, sameSite, path }, { name: '__Host-ha', secure: true, httpOnly: true, sameSite: 'Strict', path: '/' });
    const second = await browser.open(link);
    await second.shows('already used');
    await audit(second, null);
    await page.click('.top button');
    await page.shows('Sign in', 'h1');
    assert.deepEqual((await page.call('Network.getCookies')).cookies, []);
    await Promise.all([page.close(), second.close()]);
  });

  await step('a follower asks the leader in the session’s name, and a session cannot prolong itself', async () => {
    const headers = { cookie: await cookieOf(token) };
    const { status, json: { events } } = await cluster.request(`${at}/v1/disarm`, { method: 'POST', headers, body: { reason: 'forwarded' } });
    assert.deepEqual([status, events[0].text], [200, 'user/eve disarmed the cluster: forwarded']);
    assert.equal((await cluster.request(`${apiOf(follower)}/v1/status`, { admin: true })).status, 307, 'programs are still redirected');
    assert.equal((await cluster.request(`${at}/v1/console-link`, { method: 'POST', headers })).status, 403);
    const forged = headers.cookie.replace(/.$/, (last) => (last === '0' ? '1' : '0'));
    assert.equal((await cluster.request(`${at}/v1/me`, { headers: { cookie: forged } })).status, 401);
  });

  await step('server-sent events go on after Last-Event-ID', async () => {
    const { index } = await cluster.api('/v1/overview');
    await cluster.hactl('disarm', '--reason', 'missed');
    const headers = { cookie: await cookieOf(token), accept: 'text/event-stream', 'last-event-id': index };
    const [response] = await once(https.get(`${at}/v1/events/follow`, { headers, ca: cluster.read('m1/ca.pem') }), 'response');
    let seen = '';
    for await (const part of response) if ((seen += part).includes('missed') && seen.includes('event: alive')) break;
    assert.match(seen, new RegExp(`^id: ${index + 1}\ndata: \\{.*"code":"disarmed".*missed.*\\}\n\n`, 'm'));
    assert.doesNotMatch(seen, /forwarded/);
  });

  await step('an order from another origin is refused, although the cookie goes with it', async () => {
    const tls = { cert: cluster.read('m1/member.pem'), key: cluster.read('m1/member.key') };
    const other = await listen(t, https.createServer(tls, (_, response) => response.writeHead(200, { 'content-type': 'text/html' }).end('<p>Another site')));
    const page = await cluster.operator(follower), statuses = [];
    await page.load(`https://${other}/`);
    await page.call('Network.enable');
    page.on('Network.responseReceivedExtraInfo', ({ statusCode }) => statuses.push(statusCode));
    await page.run((url) => fetch(url, { method: 'POST', mode: 'no-cors', credentials: 'include', body: '{"reason":"x"}' }).then(() => 0, () => 0), `${at}/v1/arm`);
    await until('it is refused as not allowed, not as unknown', () => statuses.includes(403));
    const arm = (headers) => cluster.request(`${apiOf(3 - follower)}/v1/arm`, { method: 'POST', admin: true, headers, body: { reason: 'x' } });
    assert.equal((await arm({ origin: `https://${other}`, 'content-type': 'application/json' })).status, 403, 'nor does a certificate help');
    assert.equal(await isArmed(), false);
    assert.equal((await arm({ 'content-type': 'text/plain' })).status, 200, 'programs go on as they are');
    assert.equal((await cluster.request(`${at}/v1/session`, { method: 'POST', headers: { 'sec-fetch-site': 'same-site' }, body: { token } })).status, 403);
    await page.close();
  });

  await step('a role that is taken away, and a token that is withdrawn, count at once', async () => {
    const page = await browser.open(at), headers = { cookie: await cookieOf(token) };
    await page.signIn(token);
    await page.shows('Disarm…');
    await cluster.user('set', 'eve', '--role', 'reader');
    assert.equal((await cluster.request(`${at}/v1/disarm`, { method: 'POST', headers, body: { reason: 'x' } })).status, 403);
    await page.holds('the orders are gone', () => document.querySelector('.facts') && !document.querySelector('[data-order]'));
    await cluster.user('remove', 'eve');
    assert.equal((await cluster.request(`${at}/v1/overview`, { headers })).status, 401);
    await page.shows('Sign in', 'h1');
    assert.doesNotMatch(await page.text(), /frankfurt/);
    await page.close();
  });

  await step('an owner signs in with Keystone', async () => {
    await cluster.apply(`[[provider]]\nname = "cloud"\nkind = "openstack"\nkeystone = "http://${await listen(t, keystone())}/v3"\nsecret = "c-secret"\n`
      + 'user = { by = "application-credential", id = "x" }\n');
    await until('the follower knows the cloud', async () => (await cluster.request(`${at}/v1/session`)).json.clouds.length);
    const page = await browser.open(`${at}/#/events`);
    for (const [name, value] of [['user', 'ann'], ['project', 'shop'], ['password', 'wrong-word']]) await page.fill(`[name=${name}]`, value);
    await page.press('Enter');
    await page.shows('Keystone refused');
    await page.scene('sign-in');
    await audit(page, null);
    await page.fill('[name=password]', 'secret-word');
    await page.press('Enter');
    await page.shows('Tenant aaaa', '.brand');
    assert.equal(await page.text('.who'), 'ann');
    await page.shows('Events', 'h1');
    await page.visit('instances');
    await page.shows('No instances yet');
    await page.close();
  });

  await step('a follower passes a compressed answer on', async () => {
    await cluster.apply(crowd(200));
    const headers = { cookie: await cookieOf(await cluster.token('tom', 'reader')), 'accept-encoding': 'gzip' };
    const [response] = await once(https.get(`${at}/v1/nodes`, { headers, ca: cluster.read('m1/ca.pem'), agent: false }), 'response');
    assert.deepEqual([response.headers['content-encoding'], (await json(response.pipe(createGunzip()))).length], ['gzip', 200]);
  });

  await step('guessing is limited and logged, and no secret is', async () => {
    const statuses = [];
    for (let guess = 0; guess < 11; guess++) statuses.push((await signIn({ token: 'hat_guess' })).status);
    assert.deepEqual([statuses[0], statuses.at(-1)], [401, 403]);
    const log = cluster.read(`m${follower}.log`);
    assert.match(log, /signed in to the web console.*from=127\..*tenant\/aaaa\/ann/);
    assert.match(log, /sign-in failed.*from=127\./);
    assert.doesNotMatch(log, /hat_|-word|token-of|sealed:/);
  });

  await step('console.pem is shown in place of the member’s certificate', async () => {
    await cluster.stop(`m${follower}`);
    for (const ending of ['pem', 'key']) writeFileSync(`${cluster.dir}/m${follower}/console.${ending}`, cluster.read(`m${3 - follower}/member.${ending}`));
    await cluster.startMember(follower);
    const [response] = await once(https.get(at, { ca: cluster.read('m1/ca.pem'), agent: false }), 'response');
    assert.equal(response.socket.getPeerCertificate().subject.CN, `member-${3 - follower}`);
    response.resume();
  });

  await step('removing a member ends all sessions, because it could forge them', async () => {
    await cluster.stop(`m${follower}`);
    for (const ending of ['pem', 'key']) rmSync(`${cluster.dir}/m${follower}/console.${ending}`);
    await cluster.startMember(follower);
    const leader = await cluster.leader(), body = { token: await cluster.token('zoe', 'reader') };
    const session = async () => (await cluster.request(`${consoleOf(leader)}/v1/session`, { method: 'POST', body })).headers['set-cookie'][0].split(';')[0];
    const status = async (cookie) => (await cluster.request(`${consoleOf(leader)}/v1/me`, { headers: { cookie } })).status;
    const old = await session();
    assert.equal(await status(old), 200);
    await cluster.hactl('member', 'remove', 3 - leader, '--force');
    assert.deepEqual([await status(old), await status(await session())], [401, 200]);
  });

  await step('after a recovery the overview asks for a verification, and offers no arming', async () => {
    const survivor = await cluster.leader();
    for (const id of cluster.ids) await cluster.stop(`m${id}`, 'SIGTERM');
    await cluster.run('ha-supervisord', ['recover', '--dir', `m${survivor}`]);
    await cluster.startMember(survivor);
    const page = await cluster.operator(survivor);
    await page.shows('Nothing is protected until the records are verified', 'h1');
    await page.shows('hactl verify', '.todo');
    assert.equal(await page.run(() => document.querySelector('[data-order=arm]')), null);
    await page.scene('unverified');
  });
});
