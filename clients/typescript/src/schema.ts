/** Payload validation through Standard Schema (https://standardschema.dev), which zod and valibot implement. */

import { Final } from "./errors.js";

interface Issue {
  readonly message: string;
  readonly path?: ReadonlyArray<PropertyKey | { readonly key: PropertyKey }> | undefined;
}

type Result<T> = { readonly value: T; readonly issues?: undefined } | { readonly issues: ReadonlyArray<Issue> };

/** The part of a Standard Schema that the client uses. */
export interface StandardSchema<T> {
  readonly "~standard": { readonly validate: (value: unknown) => Result<T> | Promise<Result<T>> };
}

/** Returns the schema's output. Throws `Final` if the payload does not fit, because no retry can change that. */
export async function validate<T>(schema: StandardSchema<T>, payload: unknown): Promise<T> {
  const result = await schema["~standard"].validate(payload);
  if (!result.issues) return result.value;
  const reasons = result.issues.map(({ path = [], message }) => {
    const field = path.map((part) => String(typeof part === "object" ? part.key : part)).join(".");
    return field ? `${field}: ${message}` : message;
  });
  throw new Final(`invalid payload: ${reasons.join("; ")}`);
}
