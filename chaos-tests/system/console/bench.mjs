// Measures the console: first paint, the delay of a failover, and a search in 10,000 nodes. Prints medians and ranges.

import { loadavg } from 'node:os';
import { Cluster, consoleOf, crowd } from './cluster.mjs';

const RUNS = Number(process.env.RUNS ?? 10);

function report(what, times) {
  const sorted = times.map(Math.round).sort((one, other) => one - other);
  console.log(`${what}: ${sorted[sorted.length >> 1]} ms (${sorted[0]} to ${sorted.at(-1)}, ${sorted.length} runs, load ${loadavg()[0].toFixed(1)})`);
}

async function withCluster(size, measure) {
  let end;
  try {
    await measure(await Cluster.start({ after: (it) => { end = it; } }, 'bench', size));
  } finally {
    await end?.();
  }
}

/** Runs in the page. Resolves with the time of the first frame in which a selector shows a text. */
const painted = (selector, text) => new Promise((resolve) => {
  const observer = new MutationObserver(() => {
    if (!document.querySelector(selector)?.textContent.includes(text)) return;
    observer.disconnect();
    requestAnimationFrame(() => setTimeout(() => resolve(performance.now())));
  });
  observer.observe(document, { subtree: true, childList: true, characterData: true });
});

async function firstPaint(what, page, url) {
  await page.call('Page.addScriptToEvaluateOnNewDocument', { source: `window.painted = (${painted})('.answer', '')` });
  const times = [];
  for (let run = 0; run < RUNS; run++) {
    await page.call('Network.clearBrowserCache');
    await page.load(`${url}/?${run}`);
    times.push(await page.run(() => window.painted));
  }
  report(what, times);
}

await withCluster(3, async (cluster) => {
  await cluster.hactl('policy', 'set', 'cautious', 'brakes.fences_per_10min_max=100', '--reason', 'many failovers');
  await cluster.startRack({ machines: 2 * RUNS, spares: RUNS });
  const follower = (await cluster.leader()) % 3 + 1, page = await cluster.operator(follower), delays = [];
  await firstPaint('first paint of the overview, at a follower, empty cache', page, consoleOf(follower));
  for (let run = 1; run <= RUNS; run++) {
    const [instance, node] = [`web-${run}`, `node-${run}`];
    const seen = page.run(`() => (${painted})('.cols', '${node} →').then(() => Date.now())`);
    await cluster.hactl('instance', 'evacuate', instance, '--reason', 'measuring', '--yes', instance, '--wait=1m');
    delays.push(await seen - (await cluster.api('/v1/failovers'))[0].at);
  }
  report('from the proposal of a failover to its line on the screen', delays);
});

await withCluster(1, async (cluster) => {
  await cluster.apply(crowd(10000));
  const page = await cluster.operator(), times = [];
  await firstPaint('first paint of the overview, 10,000 nodes, empty cache', page, consoleOf(1));
  await page.visit('nodes');
  for (let run = 0; run < RUNS * 3; run++) {
    times.push(await page.run(`async (name) => {
      const input = document.querySelector('#search'), shown = (${painted})('tbody', name), began = performance.now();
      input.value = name;
      input.dispatchEvent(new Event('input'));
      return await shown - began;
    }`, `bm-${5000 + run}`));
  }
  report('from a key to the result of a search in 10,000 nodes', times);
});
