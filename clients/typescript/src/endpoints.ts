// The addresses of nodes. A client with TLS settings sends nothing in clear text to another machine.

import { invalid, type QuorateError } from './errors.js';

/** Returns the URLs of a list of endpoints, whose elements may have commas. */
export function baseUrls(endpoints: string | readonly string[], hasTls: boolean): string[] {
  const texts = [endpoints].flat().join(',').split(',');
  return [...new Set(texts.map((text) => baseUrl(text.trim(), hasTls)))];
}

function baseUrl(endpoint: string, hasTls: boolean): string {
  const url = URL.parse(endpoint.includes('://') ? endpoint : `${hasTls ? 'https' : 'http'}://${endpoint}`);
  if (!url || !/^https?:$/.test(url.protocol) || url.username || url.password || url.search) {
    throw invalid('an endpoint is missing or malformed', 'write each as http://HOST:PORT or https://HOST:PORT');
  }
  if (hasTls && isExposed(url.href)) throw clearText(url.origin);
  return url.origin + url.pathname.replace(/\/$/, '');
}

/** Returns whether a request to this URL leaves the machine in clear text. */
export function isExposed(text: string): boolean {
  const url = URL.parse(text);
  return url?.protocol === 'http:' && !/^(localhost|127(\.\d+){3}|\[::1\])$/.test(url.hostname);
}

export function clearText(origin: string): QuorateError {
  return invalid(`the client has TLS settings, but ${origin} uses no TLS`, 'write https://, or remove the settings');
}
