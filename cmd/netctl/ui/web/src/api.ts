// Requests to the server of netctl ui. Paths below api/ are those of the Docker API and of Shoal's own views.

type Query = Record<string, string | number>;

/** Joins the parts of a path. Each part stays one part, whatever a user has named it. */
export function path(...parts: string[]): string {
  return parts.map(encodeURIComponent).join("/");
}

function address(to: string, query: Query = {}): URL {
  const url = new URL(to, document.baseURI);
  for (const [name, value] of Object.entries(query)) url.searchParams.set(name, String(value));
  return url;
}

const raw = (JSON as { rawJSON?: (text: string) => unknown }).rawJSON;

/** Keeps the digits of integers that a double would round, such as a ulimit: a specification is sent back whole. */
function exact(_key: string, value: unknown, context?: { source?: string }): unknown {
  const large = typeof value === "number" && Math.abs(value) > Number.MAX_SAFE_INTEGER;
  return large && raw && context?.source ? raw(context.source) : value;
}

/** Sends a request. If the server rejects it, the error has its message and body, and the status as the cause. */
export async function call<T>(method: string, to: string, query?: Query, body?: unknown): Promise<T> {
  const response = await fetch(address(to, query), {
    method,
    headers: { "Shoal-Page": "1", "Content-Type": "application/json" },
    body: body === undefined ? undefined : JSON.stringify(body),
  }).catch(() => {
    throw new Error("netctl ui is not responding. Is it still running?");
  });
  const text = await response.text();
  const json = response.headers.get("Content-Type")?.includes("json") && text !== "";
  const answer = json ? JSON.parse(text, exact) : undefined;
  if (response.ok) return answer;
  const error = new Error(answer?.message ?? `The server responded with status ${response.status}.`, {
    cause: response.status,
  });
  throw Object.assign(error, { body: answer });
}

export function get<T>(to: string, query?: Query): Promise<T> {
  return call("GET", to, query);
}

export function socket(to: string, query?: Query): WebSocket {
  const url = address(to, query);
  url.protocol = url.protocol.replace("http", "ws");
  const ws = new WebSocket(url);
  ws.binaryType = "arraybuffer";
  return ws;
}

const closedNormally = 1000;

/**
 * Follows a long answer, and returns the function that ends that. It comes over a WebSocket, because a browser has only
 * six connections of HTTP to a server, for all its tabs. ended gets the reason, or "" if the answer is complete.
 */
export function follow(to: string, query: Query, chunk: (data: Uint8Array) => void, ended: (why: string) => void) {
  const ws = socket(to, query);
  let why = "netctl ui is not responding. Is it still running?";
  ws.onmessage = ({ data }) => {
    if (typeof data === "string") why = JSON.parse(data).message ?? "";
    else chunk(new Uint8Array(data));
  };
  ws.onclose = ({ code }) => ended(why || (code === closedNormally ? "" : "The connection was interrupted."));
  return () => {
    ws.onclose = ws.onmessage = null;
    ws.close();
  };
}

/** Returns a function that takes chunks, and calls line for each line that is complete. */
export function lines(line: (text: string) => void): (data: Uint8Array) => void {
  const decoder = new TextDecoder();
  let rest = "";
  return (data) => {
    const parts = decoder.decode(data, { stream: true }).split("\n");
    parts[0] = rest + parts[0];
    rest = parts.pop() ?? "";
    parts.forEach(line);
  };
}

export function message(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
