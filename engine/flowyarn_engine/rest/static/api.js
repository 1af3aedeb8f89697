// REST client for the JobManager. All URLs are relative, so that they work behind YARN's proxies.

const TOKEN_KEY = "flowyarn-token";

/** An error response from the server or a proxy, or a connection failure (status 0). */
export class RequestError extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/**
 * Move the token from `#token=...` to session storage, out of the URL and the browser history.
 * Return whether the URL had a token.
 */
export function takeToken() {
  const match = /^#token=([^&]+)/.exec(location.hash);
  if (!match) return false;
  sessionStorage.setItem(TOKEN_KEY, decodeURIComponent(match[1]));
  history.replaceState(null, "", `${location.pathname}${location.search}#/`);
  return true;
}

export const setToken = (token) => sessionStorage.setItem(TOKEN_KEY, token.trim());
export const hasToken = () => sessionStorage.getItem(TOKEN_KEY) !== null;

async function request(path, options = {}) {
  const headers = options.body ? { "Content-Type": "application/json" } : {};
  const token = sessionStorage.getItem(TOKEN_KEY);
  if (token) headers.Authorization = `Bearer ${token}`;
  let response;
  try {
    response = await fetch(path, { ...options, headers, redirect: "error", cache: "no-store" });
  } catch (error) {
    if (error.name === "AbortError") throw error;
    throw new RequestError(0, "The JobManager cannot be reached.");
  }
  if (response.ok) return response;
  throw new RequestError(response.status, await errorMessage(response));
}

async function errorMessage(response) {
  try {
    return (await response.json()).errors.join(" ");
  } catch {
    return `The server responded with ${response.status} ${response.statusText}`.trim();
  }
}

/** Await a response body. The connection may break, or a proxy may respond with a login page. */
const body = (reading) => reading.catch((error) => {
  throw error.name === "AbortError" ? error : new RequestError(0, "The response is incomplete or invalid.");
});

export async function get(path, signal) {
  return body((await request(path, { signal })).json());
}

/** Send a modifying request. YARN's proxies forward only GET and PUT, so every change uses PUT. */
export async function put(path, fields) {
  return body((await request(path, { method: "PUT", body: fields && JSON.stringify(fields) })).json());
}

const POLL_INTERVAL_MS = 500;

/** Trigger an asynchronous operation, poll until it completes, and return its result. */
export async function runOperation(path, fields, statusPath = path) {
  const { "request-id": id } = await put(path, fields);
  for (;;) {
    const { status, operation } = await get(`${statusPath}/${id}`);
    const cause = operation?.["failure-cause"];
    if (cause) throw new RequestError(409, [cause.message, cause.detail, cause.hint].filter(Boolean).join(". "));
    if (status.id === "COMPLETED") return operation;
    await new Promise((resolve) => { setTimeout(resolve, POLL_INTERVAL_MS); });
  }
}

/** Read a chunk of a log file from byte offset `start`. A negative offset counts from the end. */
export async function readLog(path, start, signal) {
  const response = await request(`${path}?start=${start}`, { signal });
  return {
    start: Number(response.headers.get("x-flow-log-start")),
    size: Number(response.headers.get("x-flow-log-size")),
    data: new Uint8Array(await body(response.arrayBuffer())),
  };
}
