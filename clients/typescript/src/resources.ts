/** What endpoints and notification rules have in common: they are named, versioned settings of an application. */

import type { CallOptions, Client } from "./client.js";
import { encodeSegment } from "./transport.js";

/** With `ifMatch`, a change fails with `Conflict` unless the object still has that `etag`. */
export type ChangeOptions = CallOptions & { ifMatch?: string | undefined };

export interface Resource<Settings> {
  app: string;
  name: string;
  version: number;
  /** For `ifMatch`. */
  etag: string;
  /** Can be changed and passed to `put`. Secrets are shown as `***`, which keeps them. */
  settings: Settings;
  /** Whether the node's current master key encrypts all secrets. Missing if there are none. */
  encrypted?: boolean | null;
  warning?: string | null;
}

export abstract class Resources<Settings, Read extends Resource<Settings>> {
  protected constructor(
    protected readonly client: Client,
    private readonly collection: string,
  ) {}

  /** Creates the object, or replaces its settings. */
  put(app: string, name: string, settings: Settings, options: ChangeOptions = {}): Promise<Read> {
    return this.send("PUT", [app, name], options, settings);
  }

  get(app: string, name: string, options: CallOptions = {}): Promise<Read> {
    return this.send("GET", [app, name], options);
  }

  /** Deletes the object, and returns it. */
  delete(app: string, name: string, options: ChangeOptions = {}): Promise<Read> {
    return this.send("DELETE", [app, name], options);
  }

  /** Turns the timestamps of the server's JSON into dates. */
  protected abstract revive(json: Read): Read;

  protected read(json: Read): Read {
    return this.revive({ ...json, etag: `"${json.version}"` });
  }

  protected pathOf(app: string, ...segments: string[]): string {
    return `/v1/apps/${[app, this.collection, ...segments].map(encodeSegment).join("/")}`;
  }

  protected async send(
    method: string,
    path: [app: string, ...segments: string[]],
    { ifMatch, ...options }: ChangeOptions,
    body?: unknown,
  ): Promise<Read> {
    const headers: Record<string, string> = ifMatch ? { "if-match": ifMatch } : {};
    // If the first try took effect, a retry would fail the precondition.
    const request = { ...options, headers, body, repeatable: !ifMatch, expects: isResource };
    return this.read((await this.client.request(method, this.pathOf(...path), request)).body as Read);
  }
}

function isResource(body: any): boolean {
  return typeof body?.version === "number" && typeof body.settings?.url === "string";
}
