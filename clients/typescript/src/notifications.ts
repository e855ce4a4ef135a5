/** Notification rules, which report failures and backlogs to a URL; see docs/reference/notifications.md. */

import type { CallOptions, Client } from "./client.js";
import type { Duration, Instant } from "./models.js";
import { type Resource, Resources } from "./resources.js";
import { isTask, type TaskRead, taskOf } from "./task.js";

/** A rule needs at least one of `failures`, `no_success_for` and `backlog_age`. */
export interface NotificationRuleSettings {
  url: string;
  /** Fires after this many dead tasks in a row. */
  failures?: number | null;
  no_success_for?: Duration | null;
  backlog_age?: Duration | null;
  schedule?: string | null;
  labels?: Record<string, string>;
  count_by?: "schedule" | "target" | null;
  count_retries?: boolean;
  /** The minimum time from an alert to its recovery. */
  cooldown?: Duration | null;
  remind_every?: Duration | null;
  muted_until?: Instant | null;
  /** The most notifications that `url` gets from all rules, such as `20/m`. */
  rate?: string | null;
  headers?: Record<string, string>;
  /** JSON whose strings may contain placeholders, such as `{{text}}`. */
  body?: unknown;
  signature?: { scheme: "dingtalk" | "feishu"; secret: string } | null;
  console_url?: string | null;
}

export interface Alert {
  condition: "failures" | "many_failures" | "no_success_for" | "backlog_age";
  since: Date;
  app?: string | null;
  schedule?: string | null;
  target?: string | null;
  /** The task that failed last. */
  task?: string | null;
  error?: string | null;
  /** What the receiver said with that error. */
  message?: string | null;
}

export interface NotificationRule extends Resource<NotificationRuleSettings> {
  firing: Alert[];
  /** The number of notifications so far, without tests. */
  notifications: number;
  last_success_at: Date | null;
  /** Why the last attempt to deliver a notification failed. */
  delivery_error?: string | null;
}

export class NotificationRules extends Resources<NotificationRuleSettings, NotificationRule> {
  constructor(client: Client) {
    super(client, "notification-rules");
  }

  /** Returns the rules of an application, or of all. */
  async list(app?: string, options: CallOptions = {}): Promise<NotificationRule[]> {
    const query = app === undefined ? "" : `?app=${encodeURIComponent(app)}`;
    const request = { ...options, expects: (body: any) => Array.isArray(body?.rules) };
    const { body } = await this.client.request("GET", `/v1/notification-rules${query}`, request);
    return (body as { rules: NotificationRule[] }).rules.map((rule) => this.read(rule));
  }

  /** Sends a test message, and returns the task that delivers it. */
  async test(app: string, name: string, options: CallOptions = {}): Promise<TaskRead> {
    const request = { ...options, repeatable: false, expects: isTask };
    return taskOf(await this.client.request("POST", this.pathOf(app, name, "test"), request));
  }

  protected revive(json: NotificationRule): NotificationRule {
    const firing = json.firing.map((alert) => ({ ...alert, since: new Date(alert.since) }));
    return { ...json, firing, last_success_at: json.last_success_at ? new Date(json.last_success_at) : null };
  }
}
