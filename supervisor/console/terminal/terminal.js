// An interactive terminal for an instance's serial console.

import { Refused, send } from '../api.js';
import { $, show } from '../dom.js';
import { Terminal } from './xterm.mjs';

const RETRY_MS = 1000;
/** Maximum characters per request; the member buffers at most 4,096 bytes. */
const TYPED_AT_ONCE_MAX = 512;

const name = location.hash.slice(1);
const path = `/v1/instances/${encodeURIComponent(name)}/console`;
// The size that a serial getty assumes.
const terminal = new Terminal({ cols: 80, rows: 24, fontSize: 15, linkHandler: { activate() {} } });
const tell = (text) => show($('state'), text);

const unsent = [];
let isSending = false;
/** Replayed output may contain terminal queries. The terminal's replies must not be sent to the current prompt. */
let isReplaying = false;

async function type(text) {
  if (isReplaying && text.startsWith('\x1b')) return;
  for (const letter of text) unsent.push(letter);
  if (isSending) return;
  isSending = true;
  try {
    while (unsent.length) await send('POST', path, { text: unsent.splice(0, TYPED_AT_ONCE_MAX).join('') });
  } catch (error) {
    unsent.length = 0;
    tell(`What you typed may be lost: ${error.message}.`);
  }
  isSending = false;
}

async function read() {
  const response = await fetch(`${path}?follow=true`);
  if (!response.ok) throw new Refused(await response.json());
  tell(`The console is ${response.headers.get('X-Console')}.`);
  terminal.reset();
  const reader = response.body.getReader();
  isReplaying = true;
  setTimeout(() => terminal.write('', () => { isReplaying = false; }), RETRY_MS);
  for (let part = await reader.read(); !part.done; part = await reader.read()) terminal.write(part.value);
}

document.title = `${name} · Terminal`;
show($('title'), `Console of ${name}`);
terminal.attachCustomKeyEventHandler((event) => !(event.key === 'Tab' && event.shiftKey));
terminal.onData(type);
terminal.open($('screen'));
terminal.focus();
addEventListener('hashchange', () => location.reload());
for (;;) {
  const error = await read().catch((failed) => failed);
  tell(`Not connected: ${error?.message ?? 'the instance left its node or the leader changed'}.`);
  if (['not_authenticated', 'not_allowed', 'not_there', 'bad_request'].includes(error?.code)) break;
  await new Promise((go) => setTimeout(go, RETRY_MS));
}
