/** An Express application with an embedded worker. It runs on Express 4 and 5. */

import { randomUUID } from "node:crypto";
import express from "express";
import { Client, defineTask, express as receive, Schedules, Worker } from "horolog";
import { z } from "zod";

const { APP, PORT, WEBHOOK_SECRET } = process.env;
const client = new Client();
const schema = z.object({ id: z.uuid(), amount: z.string(), date: z.coerce.date() });
const order = defineTask({ app: APP, queue: APP, name: "orders.place", schema });

const schedules = new Schedules(APP);
schedules.every("0 9 * * *", { id: `${APP}.report`, queue: APP }, () => "reported");

const worker = new Worker(client, { signals: [] }).declare(schedules, { revision: 1 });
worker.handle(order, ({ payload }) => `${payload.amount} on ${payload.date.toISOString().slice(0, 10)}`);

const app = express();
app.get("/health", (_, response) => {
  const health = worker.health();
  response.status(health.ok ? 200 : 503).json(health);
});
app.post("/orders", (_, response, next) => {
  order
    .enqueue(client, { id: randomUUID(), amount: "19.90", date: new Date("2027-01-31") })
    .then(({ id }) => client.wait(APP, id))
    .then(({ result }) => response.type("text").send(result), next);
});
app.post(
  "/hook",
  receive({ secrets: WEBHOOK_SECRET }, () => "received"),
);

const server = app.listen(Number(PORT), "127.0.0.1");
process.once("SIGTERM", () => worker.stop());
await worker.run();
server.close();
