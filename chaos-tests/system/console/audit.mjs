// What must hold for every page, in every width and theme.

import assert from 'node:assert/strict';
import { basename } from 'node:path';

const LOOKS = [[360, 'light'], [360, 'dark'], [768, 'dark'], [1700, 'dark'], [1280, 'light']];

/** Runs in the page, and returns what is wrong. Contrast is that of WCAG 2, level AA. */
export function findings() {
  const found = new Set();
  const channels = (colour) => colour.match(/[\d.]+/g).map(Number);
  const luminance = (colour) => channels(colour).slice(0, 3).map((it) => it / 255)
    .map((it) => (it <= 0.04045 ? it / 12.92 : ((it + 0.055) / 1.055) ** 2.4))
    .reduce((all, it, at) => all + it * [0.2126, 0.7152, 0.0722][at], 0);
  const background = (element) => {
    const colour = getComputedStyle(element).backgroundColor;
    return channels(colour)[3] === 0 ? background(element.parentElement) : colour;
  };
  const elements = [...document.querySelectorAll('body *')].filter((it) => it.checkVisibility() && !it.closest('.vh, svg, [disabled]'));
  const isOwner = document.querySelector('.brand')?.textContent.startsWith('Tenant ');
  const lines = (text, { 0: word, index }) => {
    const range = new Range();
    range.setStart(text, index);
    range.setEnd(text, index + word.length);
    return new Set([...range.getClientRects()].filter((it) => it.width).map((it) => it.top)).size;
  };
  for (const element of elements) {
    const texts = [...element.childNodes].filter((it) => it.nodeType === Node.TEXT_NODE), words = texts.map((it) => it.data).join('').trim();
    // Only a name of more than 16 characters may be broken or cut off. Outside tables and lists, a line may also end at a hyphen or slash.
    for (const text of texts) {
      for (const word of text.data.matchAll(/\S+/g)) {
        const parts = element.closest('table, .hist, .todo:not(.bare)') ? [word] : [...word[0].matchAll(/\w+/g)].map((it) => ({ 0: it[0], index: word.index + it.index }));
        if (word[0].length <= 16 && parts.some((part) => lines(text, part) > 1)) found.add(`a broken word: ${word[0]}`);
      }
    }
    const overflows = element.scrollWidth > element.clientWidth && getComputedStyle(element).overflowX !== 'visible' && !element.matches('input, select');
    if (overflows && !(element.matches('.cut') && /\S{17}/.test(element.textContent))) found.add(`cut off: ${element.textContent.slice(0, 80)}`);
    if (/\b(gray|give back|switch(ed)? (on|off)|call(ed)? off)\b/i.test(words)) found.add(`not hactl’s word: ${words}`);
    if (isOwner && /\bepoch\b|\b[ei]\d+\b|\dms\b|\btenant\//.test(words)) found.add(`not for owners: ${words}`);
    const [darker, lighter] = [getComputedStyle(element).color, background(element)].map(luminance).sort((one, other) => one - other);
    if (words && (lighter + 0.05) / (darker + 0.05) < 4.5) found.add(`too little contrast: ${words}`);
    if (/\bundefined\b|\bnull\b|\bNaN\b|\[object /.test(words)) found.add(`a missing value: ${words}`);
    if (element.matches('a, button, input, select') && !(element.ariaLabel || element.textContent || element.labels?.length)) found.add(`no name: ${element.outerHTML}`);
    const limit = element.closest('.panel, dialog, main')?.getBoundingClientRect().right;
    if (element.getBoundingClientRect().right > limit + 1 && !element.closest('.cut *')) found.add(`sticks out: ${element.outerHTML.slice(0, 80)}`);
  }
  if (document.documentElement.scrollWidth > innerWidth) found.add('the page scrolls sideways');
  if (document.querySelectorAll('h1').length !== 1) found.add('not exactly one h1');
  if (document.querySelectorAll('*').length >= 2000) found.add(`${document.querySelectorAll('*').length} elements`);
  return [...found];
}

let pictures = 0;

/** With SCENES=all, it leaves a picture of each page on a phone and at 1280 px. */
export async function audit(page, ...addresses) {
  for (const address of addresses) {
    if (address !== null) await page.visit(address);
    for (const look of LOOKS) {
      await page.look(...look);
      if (look[1] === 'light' && process.env.SCENES === 'all') await page.screenshot(`page-${basename(process.argv[1], '.test.mjs')}-${++pictures}-${address?.replaceAll('/', '-') ?? 'same'}-${look[0]}`);
      assert.deepEqual(await page.run(findings), [], `${address} at ${look}`);
    }
  }
}
