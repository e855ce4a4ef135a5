/** Sample data for the console: late and dead tasks, schedules of every kind, and long names. */

import { type Cluster, type Json, type Receiver, until } from "./cluster.js";

const NEXT_YEAR = String(new Date().getFullYear() + 1);

const LONG_ID = "invoice-reminder-for-customers-who-have-not-answered-the-second-letter-2026-12";

/** What the sample's receiver says when it fails. */
export function sampleResponse(path: string): [number, string] | undefined {
  const number = Number(/\d+$/.exec(path)?.[0]);
  if (path.endsWith("/statement")) return [500, '{"error": "账本已锁定 (ledger is locked)"}'];
  if (!path.includes("/invoices/")) return undefined;
  return [500, number % 3 ? `{"message": "card declined for invoice ${number}"}` : "db timeout after 3000 ms"];
}

function task(app: string, id: string, url: string, overrides: Json = {}): Json {
  return { app, id, target: { http: { url, method: "POST", body: { order: id, note: "<script>alert(1)</script>" } } }, ...overrides };
}

/** Creates the sample data and waits until the expected tasks are dead or late. */
export async function populate(cluster: Cluster, receiver: Receiver, tasks = 400): Promise<void> {
  const once = { retry: { attempts: 1 } };
  const many = (count: number, make: (n: number) => Json) => Array.from({ length: count }, (_, n) => make(n));
  const schedules: [string, Json][] = [
    ["billing.nightly-statement", { crons: ["0 30 2 * * ?"], zone: "Europe/Berlin" }],
    ["billing.close-the-month", { crons: ["0 0 6 L * ?"], zone: "Asia/Shanghai" }],
    ["shop.restock", { crons: ["*/5 * * * *"] }],
    ["shop.sitemap", { crons: ["0 * * * *"], zone: "America/New_York" }],
    ["warehouse.count-everything-that-is-on-the-shelves-of-the-second-hall", { crons: ["15 6-20/2 * * 1-5"], zone: "Europe/Paris" }],
    ["ops.heartbeat", { every: "30s" }],
    ["ops.certificates", { crons: ["0 4 1,15 * *"] }],
  ];
  for (const [id, plan] of schedules) {
    const target = { http: { url: receiver.at(id.startsWith("billing") ? "/500/statement" : "/200/run"), method: "POST" } };
    await cluster.request("POST", "/v1/schedules", { id, ...plan, target, ...once });
  }
  await cluster.request("PATCH", "/v1/schedules/billing.nightly-statement", { description: "每晚生成对账单", params: { full: true } });
  await cluster.request("PUT", "/v1/calendars/holidays", {
    dates: ["12-25", "01-01", `${NEXT_YEAR}-10-01..${NEXT_YEAR}-10-07`],
    working_days: [`${NEXT_YEAR}-10-10`],
    names: { "12-25": "Christmas Day", "01-01": "元旦", [`${NEXT_YEAR}-10-01..${NEXT_YEAR}-10-07`]: "国庆节 National Day" },
    weekdays: ["SUN"],
    note: "public holidays",
  });
  await cluster.request("PUT", "/v1/queues/mail", { concurrency: 20, per_key: { rate: "5/s" } });
  const credentials = { headers: { "x-api-key": "a secret" } };
  await cluster.request("PUT", "/v1/apps/warehouse/endpoints/scanners", { url: receiver.at("/200"), rate: "50/s", credentials });
  const chat = { url: receiver.at("/200/chat"), body: { text: "{{text|html}}" } };
  await cluster.request("PUT", "/v1/apps/billing/notification-rules/on-call", { ...chat, failures: 3, backlog_age: "10m" });
  await cluster.request("PUT", "/v1/apps/shop/notification-rules/sitemap", { ...chat, schedule: "sitemap", no_success_for: "2h" });
  const day = 86_400_000;
  const span = (days: number) => ({ from: new Date(Date.now() - days * day), to: new Date(Date.now() - 1000), pace: "1ms" });
  await cluster.request("POST", "/v1/schedules/billing.nightly-statement/backfill", span(60));
  await cluster.request("POST", "/v1/schedules/shop.sitemap/backfill", span(4));
  await cluster.submit([
    ...many(tasks, (n) =>
      task(["shop", "billing", "mailing"][n % 3] ?? "shop", `order-${String(n).padStart(5, "0")}`, receiver.at("/200/hook"), {
        delay: `${Math.round(60 + (n * 7919) % 21_000)}s`,
        labels: { order: String(n), country: n % 2 ? "de" : "fr" },
      })),
    ...many(60, (n) => task("shop", `done-${n}`, receiver.at("/200/hook"))),
    ...many(14, (n) => task("billing", `invoice-${710_000 + n}`, receiver.at(`/500/invoices/${710_000 + n}`), once)),
    ...many(5, (n) => task("mailing", `letter-${n}`, receiver.at(`/404/letters/${880_000 + n}/send`), once)),
    task("mailing", LONG_ID, "http://127.0.0.1:9/closed", once),
    { app: "mailing", id: "welcome", delay: "1h", target: { queue: "mail", key: "acme", payload: { to: "zoe@example.com" } } },
    task("billing", "retried", receiver.at("/503/busy"), { retry: { attempts: 4, backoff: { fixed: "300ms" }, jitter: 0 } }),
    task("shop", "answers-later", receiver.at("/202/later"), { labels: { customer: "Zoë & Söhne <b>GmbH</b>" } }),
  ]);
  await cluster.request("POST", "/v1/apps/warehouse/pause", { reason: "the scanners are being replaced" });
  await cluster.submit(many(3, (n) => task("warehouse", `pick-${n}`, receiver.at("/200/pick"))));
  await cluster.request("POST", "/v1/schedules/ops.certificates/pause", { reason: "moved to the new host" });
  await until("dead and late tasks", async () => {
    const stats = await cluster.request("GET", "/v1/stats");
    const late = await cluster.request("GET", "/v1/late");
    const { dead, running, triggered } = stats["tasks"] as Record<string, number>;
    return (dead ?? 0) >= 21 && running === 0 && triggered === 3 && late["count"] === 3;
  });
}

/** The path of every console page, by name. Detail pages refer to the sample data. */
export const PAGES: Record<string, string> = {
  overview: "/ui",
  tasks: "/ui/tasks",
  "tasks-dead": "/ui/tasks?stage=dead",
  task: "/ui/tasks/billing/retried",
  "task-waiting": "/ui/tasks/billing/order-00001",
  dead: "/ui/dead",
  schedules: "/ui/schedules",
  schedule: "/ui/schedules/billing.nightly-statement",
  "schedule-hours": "/ui/schedules/shop.sitemap",
  preview: "/ui/schedules/preview?cron=0+30+9+%3F+*+MON-FRI&zone=Europe%2FBerlin",
  queues: "/ui/queues",
  calendars: "/ui/calendars",
  calendar: `/ui/calendars/holidays?month=${NEXT_YEAR}-10`,
  "calendar-import": "/ui/calendars-import",
  targets: "/ui/targets",
  bridges: "/ui/bridges",
  events: "/ui/events",
  cluster: "/ui/cluster",
  tokens: "/ui/tokens",
  applications: "/ui/applications",
  application: "/ui/applications/billing",
  endpoints: "/ui/endpoints",
  notifications: "/ui/notifications",
  "new-task": "/ui/forms/new-task?target=queue",
  "edit-schedule": "/ui/forms/edit-schedule?id=billing.nightly-statement",
  "edit-endpoint": "/ui/forms/edit-endpoint?app=warehouse&name=scanners",
};

/** Pages that are built like one of `PAGES`, and so only get screenshots. */
export const SIMILAR_PAGES: Record<string, string> = {
  search: "/ui/tasks?find=declined",
  "retry-tasks": `/ui/forms/retry-tasks?action=retry&filter=${encodeURIComponent('{"app":"billing","stage":"dead"}')}`,
  "queue-tasks": "/ui/tasks?queue=mail",
  "new-schedule": "/ui/forms/new-schedule",
  "run-schedule": "/ui/forms/run-schedule?id=billing.nightly-statement",
  backfill: "/ui/forms/backfill?id=shop.sitemap",
  "edit-task": "/ui/forms/edit-task?app=billing&id=order-00001",
  "retry-task": "/ui/forms/retry-task?app=billing&id=retried",
  "pause-application": "/ui/forms/pause-application?app=shop",
  "edit-calendar": "/ui/forms/edit-calendar?name=holidays",
  "edit-rule": "/ui/forms/edit-rule?app=billing&name=on-call",
  "edit-queue": "/ui/forms/edit-queue?queue=mail",
};
