import { parse, type Json } from "./json";

/** What the node answered instead of what was asked for. */
export class Refused extends Error {
  constructor(
    readonly status: number,
    message: string,
  ) {
    super(message);
  }
}

export const UNREACHABLE = "The node does not answer. Is it still running?";

/** The window event for a session that has ended. */
export const LOGIN_REQUIRED = "gamay-login-required";

export async function call(method: string, path: string, body?: Json | string, signal?: AbortSignal): Promise<Json> {
  const init: RequestInit = { method, signal: signal ?? null };
  if (body !== undefined) {
    init.body = typeof body === "string" ? body : JSON.stringify(body);
    init.headers = { "Content-Type": "application/json" };
  }
  const answer = await fetch(path, init).catch((error: unknown) => {
    throw signal?.aborted ? error : new Refused(0, UNREACHABLE);
  });
  return read(answer.status, await answer.text());
}

/** The answer's JSON, or what it says went wrong. */
export function read(status: number, text: string): Json {
  let value: Json;
  try {
    value = parse(text);
  } catch {
    value = text;
  }
  if (status >= 200 && status < 300) return value;
  if (status === 401) dispatchEvent(new Event(LOGIN_REQUIRED));
  throw new Refused(status, errorOf(value) ?? `${status} ${text.slice(0, 300)}`);
}

function errorOf(value: Json): string | undefined {
  const error = isObject(value) ? value["error"] : undefined;
  return typeof error === "string" ? error : undefined;
}

export function isObject(value: Json | undefined): value is { [key: string]: Json } {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
