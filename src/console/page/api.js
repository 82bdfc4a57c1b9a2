// Requests to the node that has served the page. Paths are relative, for proxies with a prefix.

/** The node has closed the connection by then. */
const TIMEOUT_MS = 6000;

export class Refusal extends Error {
  /**
   * @param {number} status The HTTP status, or 0 without an answer.
   * @param {string} text
   */
  constructor(status, text) {
    super(text);
    this.status = status;
  }
}

/**
 * @param {string} path
 * @param {RequestInit} [options]
 * @returns {Promise<unknown>}
 */
export async function request(path, options) {
  let response, text;
  try {
    response = await fetch(`api/${path}`, { ...options, signal: AbortSignal.timeout(TIMEOUT_MS) });
    text = await response.text();
  } catch {
    throw new Refusal(0, 'The node does not answer.');
  }
  const isJson = response.headers.get('Content-Type') === 'application/json';
  if (!response.ok || !isJson) {
    const why = isJson ? JSON.parse(text).error : text.slice(0, 200);
    throw new Refusal(response.status, why || `The request failed with status ${response.status}.`);
  }
  return JSON.parse(text);
}

/**
 * @param {string} user
 * @param {string} password
 */
export function logIn(user, password) {
  const bytes = new TextEncoder().encode(`${encodeURIComponent(user)}:${password}`);
  const headers = { Authorization: `Basic ${btoa(String.fromCharCode(...bytes))}` };
  return request('login', { method: 'POST', headers });
}

/** @param {unknown} error */
export function messageOf(error) {
  return error instanceof Error ? error.message : String(error);
}
