// The URL's hash holds the page and its selection: #/keys?keyspace=a&key=b

/** @typedef {Record<string, string | number | null | undefined>} Params */
/**
 * @typedef {object} Page
 * @property {HTMLElement} root
 * @property {AbortSignal} signal Aborted when the user leaves the page.
 * @property {URLSearchParams} params
 * @property {(params: Params) => void} set Merges parameters into the URL, without showing the page anew.
 * @property {() => void} reopen Shows the page anew.
 * @property {(listener: () => unknown) => void} onParams Replaces showing the page anew when parameters change.
 */

/** @param {string} name @param {Params} [params] */
export function href(name, params = {}) {
  const query = new URLSearchParams();
  for (const [key, value] of Object.entries(params)) if (value != null && value !== '') query.set(key, String(value));
  return query.size ? `#/${name}?${query}` : `#/${name}`;
}

/** @param {string} name @param {Params} [params] */
export function go(name, params) {
  location.hash = href(name, params);
}

export function route() {
  const [, name = '', query = ''] = /^#?\/?([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  return { name, params: new URLSearchParams(query) };
}

let leave = new AbortController();
/** Signal of the page that is shown. */
export const pageSignal = () => leave.signal;

/**
 * Calls `show` for each new page. Returns a function that shows the current page anew.
 * @param {(name: string, page: Page) => unknown} show
 */
export function startRouter(show) {
  /** @type {{name: string, listener?: () => unknown}} */
  let shown;
  const open = () => {
    leave.abort();
    leave = new AbortController();
    const { signal } = leave;
    /** @type {typeof shown} */
    const current = { name: route().name };
    shown = current;
    show(current.name, {
      root: document.createElement('div'),
      signal,
      reopen: open,
      get params() {
        return route().params;
      },
      set(params) {
        if (signal.aborted) return;
        history.replaceState(null, '', href(current.name, { ...Object.fromEntries(route().params), ...params }));
      },
      onParams(listener) {
        current.listener = listener;
      },
    });
  };
  addEventListener('hashchange', () => (shown.listener && shown.name === route().name ? shown.listener() : open()));
  open();
  return open;
}
