/** Endpoints: limits, status rules and credentials for the tasks under a URL prefix; see docs/guides/endpoints.md. */

import type { CallOptions, Client } from "./client.js";
import { type ChangeOptions, type Resource, Resources } from "./resources.js";

export interface EndpointSettings {
  /** The URL prefix. It matches whole path segments, and the longest match wins. */
  url: string;
  /** Such as `50/s`, across the cluster. */
  rate?: string | null;
  burst?: number | null;
  concurrency?: number | null;
  per_key?: EndpointKeySettings | null;
  statuses?: StatusSettings | null;
  /** If omitted, the stored credentials are kept. `null` removes them. */
  credentials?: CredentialSettings | null;
}

/** Limits for each value of a label. */
export interface EndpointKeySettings {
  label: string;
  rate?: string | null;
  concurrency?: number | null;
  ordered?: boolean;
  block_on_dead?: boolean;
}

/** HTTP statuses whose meaning differs from the default. */
export interface StatusSettings {
  success?: number[];
  permanent?: number[];
  retry_uncounted?: number[];
}

/** An omitted part is kept, and `null` removes it. */
export interface CredentialSettings {
  headers?: Record<string, string> | null;
  oauth2?: OAuth2Settings | null;
  client_certificate?: ClientCertificateSettings | null;
}

export interface OAuth2Settings {
  token_url: string;
  client_id: string;
  /** If omitted, the stored secret is kept. */
  client_secret?: string | null;
  client_auth?: "basic" | "body";
  scopes?: string[];
  params?: Record<string, string>;
  single_token?: boolean | null;
}

/** Both in PEM. */
export interface ClientCertificateSettings {
  certificate: string;
  /** If omitted, the stored key is kept. */
  key?: string | null;
}

export interface Endpoint extends Resource<EndpointSettings> {
  paused: { since: Date; by: string; reason?: string | null } | null;
  /** Due tasks that have not finished an attempt. Incomplete until `reindexing` is 0. */
  backlog: number;
  /** The earliest due time in the backlog. */
  oldest_at: Date | null;
  /** Finished attempts per second. */
  drain_rate: number;
  reindexing: number;
  /** Why the credentials cannot be used, so that deliveries wait. */
  credentials_error?: string | null;
}

export class Endpoints extends Resources<EndpointSettings, Endpoint> {
  constructor(client: Client) {
    super(client, "endpoints");
  }

  /** Returns all endpoints of an application. */
  async list(app: string, options: CallOptions = {}): Promise<Endpoint[]> {
    const endpoints: Endpoint[] = [];
    const request = { ...options, expects: (body: any) => Array.isArray(body?.endpoints) };
    for (let query = ""; ; ) {
      const { body } = await this.client.request("GET", this.pathOf(app) + query, request);
      const page = body as { endpoints: Endpoint[]; next?: string | null };
      endpoints.push(...page.endpoints.map((endpoint) => this.read(endpoint)));
      if (!page.next) return endpoints;
      query = `?cursor=${encodeURIComponent(page.next)}`;
    }
  }

  /** Holds back the endpoint's deliveries. */
  pause(
    app: string,
    name: string,
    { reason, ...options }: ChangeOptions & { reason?: string } = {},
  ): Promise<Endpoint> {
    return this.send("POST", [app, name, "pause"], options, { reason });
  }

  resume(app: string, name: string, options: ChangeOptions = {}): Promise<Endpoint> {
    return this.send("POST", [app, name, "resume"], options);
  }

  protected revive(json: Endpoint): Endpoint {
    const paused = json.paused ? { ...json.paused, since: new Date(json.paused.since) } : null;
    return { ...json, paused, oldest_at: json.oldest_at ? new Date(json.oldest_at) : null };
  }
}
