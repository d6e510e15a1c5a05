// The users page: who may use the cluster. It adds no users, so no token ever reaches it.

import { get, isAdmin } from './api.js';
import { h } from './dom.js';
import { orderButton } from './orders.js';
import { problemPanel } from './overview.js';
import { head, state, table } from './parts.js';
import { sentence } from './words.js';

const CREDENTIALS = { ca: 'certificate from the CA', file: 'token in tokens.toml' };
const ROLES = ['reader', 'operator', 'admin'];

const minute = (at) => (at ? new Date(at).toISOString().slice(0, 16) : '');

function actions({ name, role, until }) {
  const fields = () => [
    h('label', {}, 'Role', h('small', {}, 'A reader gives no orders, and only an admin manages users.'),
      h('select', { name: 'role' }, ROLES.map((it) => h('option', { selected: it === role }, it)))),
    h('label', {}, 'Expires (UTC)', h('small', {}, 'Empty means never.'), h('input', { name: 'until', type: 'datetime-local', value: minute(until) })),
  ];
  const read = ({ role: { value: chosen }, until: { value } }) => ({ role: chosen, until: value === minute(until) ? until : value ? Date.parse(`${value}Z`) : null });
  return h('div', { class: 'row', id: `user-${name}` }, orderButton('set-user', name, { body: { fields, read } }), orderButton('remove-user', name));
}

export async function usersPage() {
  const [users, { problems, now }] = await Promise.all([get('/v1/users'), get('/v1/overview')]);
  const own = problems.filter(({ problem }) => problem === 'user_expiring');

  function expiry({ name, until }) {
    const text = minute(until).replace('T', ' ');
    if (until && until <= now) return state('no', 'bad', `expired ${text}`);
    return own.some(({ about }) => about.some(({ subject }) => subject === `user/${name}`)) ? state('warn', 'warn', `expires ${text}`) : text || 'never';
  }

  return [
    head('Users', sentence('Times are UTC. `hactl user add` adds a user, and `hactl user revoke` ends any other credential.')),
    problemPanel(own),
    h('section', { class: 'panel' }, table([
      ['User', (it) => h('b', {}, it.name)],
      ['Role', (it) => it.role ?? 'revoked'],
      ['Tenant', (it) => it.project],
      ['Expires', (it) => !CREDENTIALS[it.credential] && expiry(it)],
      ['Credential', (it) => CREDENTIALS[it.credential] ?? it.credential, 'wide'],
      ['Changed by', (it) => it.by, 'wide'],
      isAdmin() && ['Actions', (it) => !CREDENTIALS[it.credential] && actions(it)],
    ].filter(Boolean), users)),
  ];
}
