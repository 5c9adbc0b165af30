// The sidebar and the search of the manual. Both read the served pages, so the binary needs no index.

const CONTENTS = '/ui/docs/SUMMARY.html';
const RESULTS_MAX = 30;
/** Characters of an excerpt before and after the first match. */
const EXCERPT = { before: 60, after: 160 };
/** A word in a title counts as much as this many mentions in the text. Further mentions do not count. */
const TITLE_WEIGHT = 10;

/** The text below one heading. @typedef {{ url: string, title: string, text: string }} Section */

const find = (/** @type {string} */ selector) => /** @type {HTMLElement} */ (document.querySelector(selector));
const field = /** @type {HTMLInputElement} */ (find('#manual-search'));

/** @param {string} name @param {...(string | Node)} children */
function element(name, ...children) {
  const created = document.createElement(name);
  created.append(...children);
  return created;
}

/** The content of a page. @param {string} url */
async function load(url) {
  const response = await fetch(url);
  const article = new DOMParser().parseFromString(await response.text(), 'text/html').querySelector('article');
  if (!article) throw new Error(`${url} has the status ${response.status}`);
  return article;
}

/** The contents, with links that are valid on every page. */
async function loadContents() {
  const contents = await load(CONTENTS);
  for (const link of contents.querySelectorAll('a')) {
    link.href = new URL(link.getAttribute('href') ?? '', location.origin + CONTENTS).href;
  }
  return contents;
}

async function showSidebar() {
  const sidebar = find('#manual-contents');
  const [, ...parts] = (await loadContents()).children;
  sidebar.append(...parts.map((part) => (part.matches('h1') ? element('h2', part.textContent ?? '') : part)));
  const current = [...sidebar.querySelectorAll('a')].find((link) => link.pathname === location.pathname);
  current?.setAttribute('aria-current', 'page');
  sidebar.scrollTop = (current?.offsetTop ?? 0) - sidebar.clientHeight / 2;
}

/** @param {string} url @returns {Promise<Section[]>} */
async function loadSections(url) {
  const article = await load(url);
  const page = article.querySelector('h1')?.textContent ?? url;
  let section = { url, title: page, text: '' };
  const sections = [section];
  for (const block of article.children) {
    if (block.matches('h2, h3, h4')) {
      section = { url: `${url}#${block.id}`, title: `${page} › ${block.textContent}`, text: '' };
      sections.push(section);
    } else if (!block.matches('h1')) {
      for (const cell of block.querySelectorAll('th, td')) cell.append(' ');
      section.text += `${block.textContent} `.replace(/\s+/g, ' ');
    }
  }
  return sections;
}

async function loadIndex() {
  const links = [...(await loadContents()).querySelectorAll('a')];
  return (await Promise.all(links.map((link) => loadSections(link.href)))).flat();
}

/** How well a section fits; 0 unless it has all words. @param {Section} section @param {string[]} words */
function score(section, words) {
  const [title, text] = [section.title.toLowerCase(), section.text.toLowerCase()];
  const mentions = (/** @type {string} */ word) => Math.min(text.split(word).length - 1, TITLE_WEIGHT - 1);
  const scores = words.map((word) => (title.includes(word) ? TITLE_WEIGHT : 0) + mentions(word));
  return scores.includes(0) ? 0 : scores.reduce((sum, each) => sum + each);
}

/** @param {Section} section @param {string[]} words */
function result({ url, title, text }, words) {
  const link = element('a', title);
  link.setAttribute('href', url);
  const word = words.find((each) => text.toLowerCase().includes(each)) ?? '';
  const start = text.toLowerCase().indexOf(word);
  const end = start + word.length;
  const before = start > EXCERPT.before ? `…${text.slice(start - EXCERPT.before, start)}` : text.slice(0, start);
  const after = text.length > end + EXCERPT.after ? `${text.slice(end, end + EXCERPT.after)}…` : text.slice(end);
  return element('li', link, element('p', before, element('mark', text.slice(start, end)), after));
}

/** Loaded at the first search. @type {Promise<Section[]> | undefined} */
let index;

async function search() {
  const query = field.value;
  const words = query.toLowerCase().split(/\s+/).filter(Boolean);
  // The excerpt marks the longest word, which says most.
  words.sort((one, other) => other.length - one.length);
  find('#manual-results').hidden = !words.length;
  find('article').hidden = words.length > 0;
  if (!words.length) return;
  const status = find('#manual-results [role=status]');
  if (!index) status.textContent = 'Reading the manual…';
  index ??= loadIndex();
  try {
    const scored = (await index).map((section) => ({ section, score: score(section, words) }));
    if (field.value !== query) return;
    const found = scored.filter((each) => each.score).sort((one, other) => other.score - one.score);
    const shown = found.slice(0, RESULTS_MAX).map(({ section }) => result(section, words));
    status.textContent = found.length ? `Sections: ${shown.length} of ${found.length}` : 'No section has all words.';
    find('#manual-results ol').replaceChildren(...shown);
    scrollTo(0, 0);
  } catch (error) {
    index = undefined;
    status.textContent = `The manual could not be read (${error}). Type again to retry.`;
  }
}

field.addEventListener('input', search);
field.addEventListener('keydown', (event) => {
  if (event.key === 'Enter') document.querySelector('#manual-results:not([hidden])')?.querySelector('a')?.click();
});
// A result on this page loads nothing, so the page must return first.
find('#manual-results').addEventListener('click', (event) => {
  const isPlainClick = !event.ctrlKey && !event.metaKey && !event.shiftKey;
  if (isPlainClick && event.target instanceof HTMLAnchorElement) {
    field.value = '';
    search();
  }
});
// The console has chosen the theme.
document.documentElement.dataset.theme = localStorage.getItem('quorate.theme') ?? '';
await showSidebar();

export {};
