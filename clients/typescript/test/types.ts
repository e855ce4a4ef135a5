/** Compiled by `npm run lint`, which fails if a line marked as an error compiles. */

import { Client, defineTask, Worker } from "horolog";

const client = new Client();
const mail = defineTask<{ to: string }>({ app: "shop", queue: "mail" });

mail.enqueue(client, { to: "a" });
// @ts-expect-error: misspelt field
mail.enqueue(client, { too: "a" });
// @ts-expect-error: an upsert needs an id
mail.upsert(client, { to: "a" }, {});

new Worker(client).handle(mail, ({ payload }) => payload.to);
// @ts-expect-error: misspelt field
new Worker(client).handle(mail, ({ payload }) => payload.too);
