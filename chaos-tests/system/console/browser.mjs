// Chromium without a window, driven by its DevTools protocol over a pipe. CHROMIUM names another program.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { EventEmitter, once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { KEPT, until } from './support.mjs';

const KEY_CODES = { Tab: 9, Enter: 13, Escape: 27 };

export class Browser extends EventEmitter {
  #calls = new Map();
  #count = 0;
  pages = [];

  /** `trusted`: the hashes of the keys whose certificates it accepts. */
  constructor(trusted) {
    super();
    this.profile = mkdtempSync(`${tmpdir()}/ha-console-`);
    this.process = spawn(process.env.CHROMIUM ?? 'chromium', [
      '--headless', '--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking', '--disable-component-update',
      '--disable-sync', '--disable-dev-shm-usage', '--no-proxy-server', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*', '--remote-debugging-pipe',
      `--user-data-dir=${this.profile}`, `--ignore-certificate-errors-spki-list=${trusted}`, ...(process.getuid() === 0 ? ['--no-sandbox'] : []),
    ], { stdio: ['ignore', 'ignore', 'ignore', 'pipe', 'pipe'] });
    this.process.on('exit', () => this.#calls.forEach(({ reject }) => reject(new Error('Chromium has ended'))));
    let rest = '';
    this.process.stdio[4].setEncoding('utf8').on('data', (text) => {
      const messages = (rest + text).split('\0');
      rest = messages.pop();
      messages.forEach((message) => this.#receive(JSON.parse(message)));
    });
  }

  #receive({ id, result, error, method, params, sessionId }) {
    if (!id) return this.emit(`${sessionId} ${method}`, params);
    const { resolve, reject } = this.#calls.get(id);
    this.#calls.delete(id);
    return error ? reject(new Error(error.message)) : resolve(result);
  }

  call(method, params = {}, sessionId = undefined) {
    const id = ++this.#count;
    this.process.stdio[3].write(`${JSON.stringify({ id, method, params, sessionId })}\0`);
    return new Promise((resolve, reject) => this.#calls.set(id, { resolve, reject }));
  }

  /** A window with cookies of its own. */
  async open(url) {
    const { browserContextId } = await this.call('Target.createBrowserContext');
    const { targetId } = await this.call('Target.createTarget', { url: 'about:blank', browserContextId });
    const { sessionId } = await this.call('Target.attachToTarget', { targetId, flatten: true });
    const page = new Page(this, sessionId, browserContextId);
    this.pages.push(page);
    await Promise.all(['Page', 'Runtime', 'Log'].map((domain) => page.call(`${domain}.enable`)));
    await page.call('Emulation.setFocusEmulationEnabled', { enabled: true });
    await page.look();
    await page.load(url);
    return page;
  }

  /** Runs a part of a test. No page may have reported an error; if the part fails, each page leaves a screenshot, and its text in the error. */
  step(t, name, body) {
    return t.test(name, async () => {
      try {
        await body();
        assert.deepEqual(this.pages.flatMap((page) => page.errors.splice(0)), []);
      } catch (error) {
        for (const [at, page] of this.pages.entries()) await page.screenshot(`failed-${name.replace(/\W+/g, '-')}-${at}`);
        throw new Error([error.message, ...await Promise.all(this.pages.map((page) => page.summary()))].join('\n'), { cause: error });
      }
    });
  }

  async close() {
    this.process.stdio[3].end();
    await once(this.process, 'exit');
    rmSync(this.profile, { recursive: true, maxRetries: 10 });
  }
}

class Page {
  /** Exceptions and violations of the content security policy. A refused request is neither. */
  errors = [];

  constructor(browser, session, context) {
    Object.assign(this, { browser, session, context });
    this.on('Runtime.exceptionThrown', ({ exceptionDetails: it }) => this.errors.push(it.exception?.description ?? it.text));
    this.on('Log.entryAdded', ({ entry }) => entry.level === 'error' && entry.source !== 'network' && this.errors.push(entry.text));
  }

  call(method, params) { return this.browser.call(method, params, this.session); }

  on(event, listener) { this.browser.on(`${this.session} ${event}`, listener); }

  async load(url) {
    const loaded = once(this.browser, `${this.session} Page.loadEventFired`);
    assert.equal((await this.call('Page.navigate', { url })).errorText, undefined);
    await loaded;
  }

  async look(width = 1280, scheme = 'light') {
    await this.call('Emulation.setDeviceMetricsOverride', { width, height: 900, deviceScaleFactor: 1, mobile: false });
    await this.call('Emulation.setEmulatedMedia', { features: [{ name: 'prefers-color-scheme', value: scheme }] });
  }

  /** Calls a function in the page. */
  async run(inPage, ...args) {
    const expression = `(${inPage})(...${JSON.stringify(args)})`;
    const { result, exceptionDetails } = await this.call('Runtime.evaluate', { expression, awaitPromise: true, returnByValue: true });
    if (exceptionDetails) throw new Error(exceptionDetails.exception.description);
    return result.value;
  }

  /** Waits for it to be true, across reloads. */
  holds(what, inPage, ...args) {
    const isReload = (error) => /navigated or closed|context was destroyed|Cannot find (default execution )?context/.test(error.message);
    return until(what, () => this.run(inPage, ...args).catch((error) => { if (!isReload(error)) throw error; }));
  }

  text(selector = 'body') { return this.run((it) => document.querySelector(it).innerText, selector); }

  /** The open dialog, or the beginning of the page. */
  summary() { return this.run(() => `The page shows: ${(document.querySelector('dialog[open]') ?? document.body).innerText.replace(/\s+/g, ' ').slice(0, 600)}`); }

  shows(text, selector = 'body') {
    return this.holds(`${selector} shows "${text}"`, (it, wanted) => document.querySelector(it)?.innerText.includes(wanted), selector, text);
  }

  /** Goes to an address of the console, and waits until it is drawn. */
  async visit(address) {
    const old = await this.run((to) => {
      if ((location.hash || '#/') === to) return false;
      document.querySelector('main h1').remove();
      location.hash = to;
      return true;
    }, `#/${address}`);
    if (old) await this.holds(`${address} is drawn`, () => document.activeElement.matches('main h1'));
  }

  click(selector) {
    return this.holds(`${selector} can be clicked`, (it) => {
      const element = document.querySelector(`${it}:not(:disabled)`);
      element?.click();
      return Boolean(element);
    }, selector);
  }

  async fill(selector, text) {
    await this.holds(`there is ${selector}`, (it) => {
      const input = document.querySelector(it);
      input?.focus();
      input?.select();
      return Boolean(input);
    }, selector);
    await this.type(text);
  }

  type(text) { return this.call('Input.insertText', { text }); }

  async press(key) {
    const event = { key, windowsVirtualKeyCode: KEY_CODES[key], text: key === 'Enter' ? '\r' : key.length === 1 ? key : undefined };
    for (const type of ['keyDown', 'keyUp']) await this.call('Input.dispatchKeyEvent', { type, ...event });
  }

  /** Fills the dialog of an order and sends it. */
  async order(kind, reason, typed, within = 'main') {
    await this.click(`${within} [data-order=${kind}]`);
    if (reason) await this.fill('dialog[open] #reason', reason);
    if (typed) await this.fill('dialog[open] #typed', typed);
    await (reason || typed ? this.press('Enter') : this.click('dialog[open] button.main'));
  }

  ordered() { return this.holds('the dialog closes', () => !document.querySelector('dialog').open); }

  async signIn(token) {
    await this.fill('[name=token]', token);
    await this.press('Enter');
    await this.shows('Live', '#live');
  }

  /** `last`: the selector of the element below which the picture ends. */
  async screenshot(name, last) {
    const { cssContentSize: { width, height: whole } } = await this.call('Page.getLayoutMetrics');
    const height = last ? await this.run((it) => Math.round(document.querySelector(it).getBoundingClientRect().bottom + scrollY) + 16, last) : whole;
    const { data } = await this.call('Page.captureScreenshot', { captureBeyondViewport: true, clip: { x: 0, y: 0, width, height: Math.min(height, 2000), scale: 1 } });
    writeFileSync(`${KEPT}/${name}.png`, data, 'base64');
  }

  /** With SCENES=1, the pictures for whoever judges the looks. */
  async scene(name, last) { if (process.env.SCENES) await this.screenshot(name, last); }

  async close() {
    assert.deepEqual(this.errors, []);
    this.browser.pages = this.browser.pages.filter((page) => page !== this);
    await this.browser.call('Target.disposeBrowserContext', { browserContextId: this.context });
  }
}
