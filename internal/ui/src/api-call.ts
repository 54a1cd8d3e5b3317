// Calls of varve's API. The files api-*.ts convert the answers for the page: numbers instead of strings, and times in
// milliseconds. Names in answers may come from the network, so the page must show them only as text, never as
// HTML.

export class CallError extends Error {
  constructor(
    readonly code: string,
    message: string,
  ) {
    super(message);
  }
}

/** isRefusal tells whether a call has failed because of who the user is. */
export const isRefusal = (e: unknown): e is CallError => e instanceof CallError && ["unauthenticated", "permission_denied"].includes(e.code);

const verdictCodes = ["invalid_argument", "not_found", "failed_precondition", "out_of_range", "aborted", "unimplemented"];

/** isTransient tells whether an error says nothing about the request itself, so that an earlier response is still the best one. */
export const isTransient = (e: unknown): boolean => !(e instanceof CallError && verdictCodes.includes(e.code)) && !isRefusal(e);

/** orNull returns null if what a call asks about does not exist. */
export const orNull = <T>(response: Promise<T>): Promise<T | null> =>
  response.catch((e: unknown) => (e instanceof CallError && e.code === "not_found" ? null : Promise.reject(e)));

// eslint-disable-next-line @typescript-eslint/no-explicit-any -- the result of JSON.parse
export type Json = any;

export const post = (path: string, type: string, body: BodyInit, signal: AbortSignal): Promise<Response> =>
  send(path, { method: "POST", headers: { "Content-Type": type }, body, signal });

export async function send(path: string, request: RequestInit): Promise<Response> {
  let answer: Response;
  try {
    answer = await fetch(`api/${path}`, request);
  } catch (e) {
    if (request.signal?.aborted) throw e;
    throw new CallError("unreachable", "The server of the web UI does not answer. If it has ended, run varve ui again, and open the new link.");
  }
  if (answer.ok) return answer;
  const noSession = answer.status === 401 ? { code: "unauthenticated", message: "This browser has no session any more." } : {};
  const error = await answer.json().catch(() => noSession);
  throw new CallError(error.code ?? String(answer.status), error.message ?? answer.statusText);
}

export async function call(method: string, request: object, signal: AbortSignal): Promise<Json> {
  return (await post(`varve.v1.${method}`, "application/json", JSON.stringify(request), signal)).json();
}

/** stream calls a method that answers with a stream. In Connect's protocol, each message follows a byte of flags and its length. */
export async function stream(method: string, request: object, signal: AbortSignal): Promise<Json[]> {
  const json = new TextEncoder().encode(JSON.stringify(request));
  const head = new DataView(new ArrayBuffer(5));
  head.setUint32(1, json.length);
  const answer = await post(`varve.v1.${method}`, "application/connect+json", new Blob([head, json]), signal);
  const bytes = new DataView(await answer.arrayBuffer());
  const messages: Json[] = [];
  for (let at = 0; at + 5 <= bytes.byteLength; at += 5 + bytes.getUint32(at + 1)) {
    const message = JSON.parse(new TextDecoder().decode(new Uint8Array(bytes.buffer, at + 5, bytes.getUint32(at + 1))));
    const last = bytes.getUint8(at) & 2;
    if (last && message.error) throw new CallError(message.error.code, message.error.message);
    if (last) return messages;
    messages.push(message);
  }
  throw new CallError("unavailable", "The agent's answer has ended too early.");
}

export const num = (x: unknown): number => Number(x ?? 0);
export const ms = (ns: unknown): number => num(ns) / 1e6;
export const list = (x: Json): Json[] => x ?? [];
