// Ten thousand nodes, the longest names, and other people's HTML.

import assert from 'node:assert/strict';
import test from 'node:test';
import { audit } from './audit.mjs';
import { Cluster, crowd } from './cluster.mjs';

const LONG = 'a'.repeat(63), LONGER = 'w'.repeat(63);
const HTML = '<img src=x onerror=alert(1)>';

test('a large cluster', async (t) => {
  const cluster = await Cluster.start(t, 'large', 1);
  const step = (name, body) => cluster.browser.step(t, name, body);
  await cluster.apply(`${crowd(9999)}[[node]]\nname = "${LONG}"\ndomains.rack = "${HTML}"\n[[instance]]\nname = "${LONGER}"\nnode = "${LONG}"\n`);
  const page = await cluster.operator();

  await step('every page stays small and within its width', async () => {
    await page.scene('large-overview');
    await audit(page, '', 'map');
    await page.scene('large-map');
    await audit(page, 'instances', `instances/${LONGER}`, `nodes/${LONG}`);
    await page.shows(HTML);
    assert.equal(await page.run(() => document.images.length), 0);
    await audit(page, 'nodes');
  });

  await step('lists are paged and searched', async () => {
    await page.shows('10,000 nodes');
    const names = () => page.run(() => [...document.querySelectorAll('tbody td:first-child')].map((cell) => cell.innerText));
    const first = await names();
    await page.click('.pad.row button:last-child');
    await page.holds('the second page is shown', (name) => document.querySelector('tbody td').innerText !== name, first[0]);
    assert.equal(new Set([...first, ...await names()]).size, 100);
    await page.fill('#search', 'APP-9001 rack/r375');
    await page.shows('1 of 10,000 nodes');
    assert.deepEqual(await names(), ['bm-9001']);
  });

  await step('large answers are compressed for those who accept it', async () => {
    const [rows, packed, plain] = await page.run(async () => {
      performance.clearResourceTimings();
      const { rows: all } = await (await fetch('/v1/search/nodes?limit=500')).json();
      const [{ encodedBodySize, decodedBodySize }] = performance.getEntriesByName(`${location.origin}/v1/search/nodes?limit=500`);
      return [all.length, encodedBodySize, decodedBodySize];
    });
    assert.ok(rows === 500 && packed > 0 && packed * 5 < plain, `${packed} of ${plain} bytes`);
    assert.equal((await cluster.api('/v1/search/nodes?limit=500')).rows.length, 500);
  });

  await step('a folded rack opens', async () => {
    await page.visit('map');
    await page.shows(`Rack ${HTML}`);
    const [folded] = (await page.text('.minis button')).split(' ');
    await page.click('.minis button');
    await page.shows(`Rack ${folded}`, '.rack');
    await page.fill('#search', 'app-1');
    await page.shows('Rack r0');
    await audit(page, null);
  });
});
