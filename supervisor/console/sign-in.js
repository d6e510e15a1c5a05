
import { send } from './api.js';
import { $, h, show } from './dom.js';
import { problemText } from './orders.js';
import { head, panel } from './parts.js';

const field = (label, name, more) => h('label', {}, label, h('input', { name, required: true, autocapitalize: 'off', ...more }));

function form(credentials, ...fields) {
  async function onsubmit(event) {
    event.preventDefault();
    try {
      await send('POST', '/v1/session', credentials(Object.fromEntries(new FormData(event.target))));
      location.reload();
    } catch (error) {
      show($('refused'), problemText(error));
    }
  }
  return h('form', { class: 'entry', onsubmit }, fields, h('div', {}, h('button', { class: 'main' }, 'Sign in')));
}

export const signIn = (clouds, error) => h('div', { class: 'door stack' },
  head('Sign in', ['Operators can also run ', h('code', {}, 'hactl console'), ' and open its link.']),
  h('p', { id: 'refused', class: 'bad', role: 'alert' }, error && problemText(error)),
  clouds.length > 0 && panel('With your OpenStack account', null, form((keystone) => ({ keystone }),
    clouds.length > 1 && h('label', {}, 'Cloud', h('select', { name: 'provider' }, clouds.map((cloud) => h('option', {}, cloud)))),
    field('User', 'user', { autocomplete: 'username' }),
    field('Password', 'password', { type: 'password', autocomplete: 'current-password' }),
    field('Project', 'project'),
    field('Domain', 'domain', { value: 'Default' }))),
  panel('With a token', null, form(({ token }) => ({ token }), field('Token', 'token', { type: 'password', autocomplete: 'off' }))));
