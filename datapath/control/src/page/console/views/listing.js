// One page of a folder at a time, with its filter and its selection.
//
// The node filters, by the beginning of the names. So the filter also finds a name among millions.

import { isFolder, isPinned, listEntries, ofOrigin } from '../api/catalog.js';
import { folderOf } from '../api/place.js';
import { Refusal } from '../api/request.js';
import { mediumOf } from '../preview/preview.js';
import { isShard } from '../preview/samples.js';
import { h, replace } from '../ui/dom.js';
import { checkbox, option, search } from '../ui/fields.js';
import { date, size } from '../ui/format.js';
import { icon } from '../ui/icons.js';
import { report } from '../ui/notices.js';
import { Pager } from '../ui/pager.js';
import { hrefOf } from '../ui/routes.js';
import { Selection } from '../ui/selection.js';
import { table } from '../ui/table.js';
import { repeat, whenSeen } from '../ui/tasks.js';
import { badge, failure, nameText } from '../ui/widgets.js';
import { usageCell } from './usage.js';

/** @typedef {import('../api/catalog.js').Entry} Entry */
/**
 * @typedef {object} Hooks
 * @property {(entries: Entry[]) => import('../ui/dom.js').Children} actionsOn The buttons for a selection.
 * @property {(folder: Entry) => void} loaded Gets the state of the listed folder itself.
 */

const PAGE_ENTRIES = 100;
/** The pause in typing after which the filter takes effect. */
const TYPING_MS = 250;
/** A page with pending changes asks this often whether they have arrived. */
const PENDING_MS = 3000;

/** @param {Entry[]} entries */
const pendingAmong = entries => JSON.stringify(entries.filter(entry => entry.pending).map(entry => entry.name));

/** The state of an entry in the cache. @param {Entry} entry */
export const marks = entry => [
  entry.cached === 'whole' && badge('Cached', 'good', 'check'),
  entry.cached === 'partial' && badge('Partly cached', 'plain'),
  entry.cached === 'unknown' && badge('Owner offline', 'bad'),
  entry.cached === 'none' && !entry.pending && h('span', { class: 'soft' }, 'Not cached'),
  isPinned(entry) && badge('Pinned', 'accent', 'pin'),
  entry.pending && badge('Pending', 'warn', 'upload'),
];

export class Listing {
  /** The browser's history keeps the filter and the page, for a reload and for the way back. */
  #filter = { text: history.state?.text ?? '', cached: history.state?.cached ?? false };
  #pager = new Pager(history.state?.cursors ?? [], (after, cursors) => this.#load(after, cursors));
  #onlyCached = checkbox(this.#filter.cached);
  #problem = h('div');
  #rows = h('div');
  #chosen = h('div', { class: 'actions' });
  /** Ends the work for the page that is shown or awaited. */
  #turn = new AbortController();
  #typing = 0;
  /** @type {Selection<Entry> | undefined} */
  #selection;

  /**
   * @param {import('../api/place.js').Place} place
   * @param {import('../api/catalog.js').Rights} rights
   * @param {AbortSignal} signal
   * @param {Hooks} hooks
   */
  constructor(place, rights, signal, hooks) {
    this.place = place;
    this.rights = rights;
    this.signal = signal;
    this.hooks = hooks;
    this.#onlyCached.onchange = () => this.#narrow({ cached: this.#onlyCached.checked }, 0);
    const filter = search('Filter by prefix', text => this.#narrow({ text }, TYPING_MS), this.#filter.text);
    const toolbar = h(
      'div',
      { class: 'toolbar' },
      filter,
      rights.remote && option('Only cached', this.#onlyCached),
      this.#chosen,
    );
    this.element = h(
      'section',
      { class: 'card listing', 'aria-label': 'Objects' },
      toolbar,
      this.#problem,
      this.#rows,
      this.#pager.element,
    );
  }

  /** Shows the first page or its error. If the origin fails or is slow, it shows the cached objects below that error. */
  async open() {
    const asksOrigin = this.rights.remote && !this.#filter.cached;
    try {
      await (asksOrigin ? ofOrigin(this.reload()) : this.reload());
    } catch (error) {
      if (error instanceof Refusal && error.status === 404) throw error;
      replace(this.#problem, failure(error));
      if (!asksOrigin || (error instanceof Refusal && error.status < 500)) return;
      this.#filter.cached = this.#onlyCached.checked = true;
      await ofOrigin(this.#pager.show([])).catch(() => {});
    }
  }

  /** Shows the same page again, with the same selection. */
  reload = () => this.#pager.show();

  deselect = () => this.#selection?.clear();

  /** @param {{text?: string, cached?: boolean}} change @param {number} delayMs */
  #narrow(change, delayMs) {
    Object.assign(this.#filter, change);
    replace(this.#problem);
    clearTimeout(this.#typing);
    this.#typing = setTimeout(() => this.#pager.show([]).catch(report), delayMs);
  }

  /** @param {string | undefined} after @param {string[]} cursors */
  async #load(after, cursors) {
    this.#turn.abort();
    this.#turn = new AbortController();
    const signal = AbortSignal.any([this.signal, this.#turn.signal]);
    const [{ bucket, name }, { text, cached }] = [this.place, this.#filter];
    const list = () => listEntries({ bucket, name: name + text }, { after, cached, limit: PAGE_ENTRIES });
    const page = await list();
    signal.throwIfAborted();
    const follow = async () => {
      if (pendingAmong((await list()).entries) !== pendingAmong(page.entries) && !signal.aborted) await this.reload();
    };
    // The marks are still true after a failure.
    if (page.entries.some(entry => entry.pending)) repeat(PENDING_MS, signal, follow, () => {});
    history.replaceState({ text, cached, cursors }, '');
    // A rule for a longer prefix pins the filtered names, but not the folder.
    this.hooks.loaded({
      name,
      pinned_by: page.pinned_by !== null && name.startsWith(page.pinned_by) ? page.pinned_by : null,
    });
    replace(this.#rows, this.#table(page.entries, !after, signal));
    return page.next;
  }

  /** @param {Entry[]} entries @param {boolean} isFirstPage @param {AbortSignal} signal */
  #table(entries, isFirstPage, signal) {
    const [{ bucket }, isRemote] = [this.place, this.rights.remote];
    const options = { isRemote, asksOrigin: isRemote && !this.#filter.cached, lazily: whenSeen(signal), signal };
    const before = new Set(this.#selection?.chosen().map(entry => entry.name));
    const selection = (this.#selection = new Selection(
      entries,
      entry => before.has(entry.name),
      chosen => this.#offer(chosen),
    ));
    /** @param {Entry} entry */
    const usage = entry => isFolder(entry) && usageCell({ bucket, name: entry.name }, options);
    const isSelectable = this.hooks.actionsOn(entries).length > 0;
    return table(
      entries,
      [
        isSelectable && {
          title: selection.all,
          kind: 'check',
          cell: entry => selection.box(entry, `Select ${entry.name}`),
        },
        { title: 'Name', kind: 'main', cell: entry => this.#link(entry) },
        isRemote && { title: 'Cache', cell: entry => h('span', { class: 'badges' }, usage(entry), marks(entry)) },
        {
          title: 'Size',
          kind: isRemote ? 'number extra' : 'number',
          cell: entry => (entry.size === undefined ? !isRemote && usage(entry) : size(entry.size)),
        },
        { title: 'Changed', kind: 'number extra soft', cell: entry => date(entry.modified) },
      ],
      this.#whyEmpty(isFirstPage),
    );
  }

  /** @param {boolean} isFirstPage */
  #whyEmpty(isFirstPage) {
    if (!isFirstPage) return 'No more objects follow the previous page.';
    if (this.#filter.text) return 'No object has this prefix.';
    return this.#filter.cached ? 'Nothing here is cached.' : 'Nothing is here.';
  }

  /** @param {Entry} entry */
  #link(entry) {
    const { name } = entry;
    const symbol = isFolder(entry) ? 'folder' : isShard(name) ? 'shard' : (mediumOf(name) ?? 'file');
    const href = hrefOf(isFolder(entry) ? 'folder' : 'object', { bucket: this.place.bucket, name });
    return h(
      'a',
      { class: 'entry', href },
      icon(symbol),
      nameText(name.slice(folderOf(this.place.name).length) || '(this folder)'),
    );
  }

  /** @param {Entry[]} chosen */
  #offer(chosen) {
    const number = h('strong', { role: 'status' }, `${chosen.length} selected`);
    const hadFocus = this.#chosen.contains(document.activeElement);
    replace(this.#chosen, chosen.length > 0 && [number, this.hooks.actionsOn(chosen)]);
    if (hadFocus && !chosen.length) this.element.querySelector('input')?.focus();
  }
}
