// Progressive enhancement: pages work without this script. It adds auto-refresh, live previews, the event stream
// and timestamps in the user's chosen time zone.
"use strict";

/** The refresh interval is the server's render time multiplied by `RENDER_TIME_FACTOR`, clamped to the bounds
 *  below, so that an open page costs a node less than 1% of a core. */
const RENDER_TIME_FACTOR = 150;
const MIN_REFRESH_MS = 2000;
const MAX_REFRESH_MS = 30000;
/** A refresh that takes longer counts as failed. */
const REFRESH_TIMEOUT_MS = 10000;

const main = document.querySelector("main[data-live]");
/** The URL of the console, including any path prefix that a proxy adds. */
const consoleUrl = document.querySelector("a.home")?.href;
const byId = (id) => document.getElementById(id);

// Timestamps.

const UNITS = [["d", 86400], ["h", 3600], ["min", 60], ["s", 1]];
/** How far the node's clock leads the browser's, in milliseconds. */
let clockOffset = main?.dataset.now ? Date.parse(main.dataset.now) - Date.now() : 0;

/** Formats a time relative to now: `in 3 min`, `2 d ago`. */
function formatRelative(at) {
  const seconds = Math.round((at - Date.now() - clockOffset) / 1000);
  const [name, unit] = UNITS.find(([, unit]) => Math.abs(seconds) >= unit) ?? UNITS.at(-1);
  const count = Math.floor(Math.abs(seconds) / unit);
  return seconds > 0 ? `in ${count} ${name}` : `${count} ${name} ago`;
}

const formatters = new Map();

/** Formats a time in the given zone, as `2030-01-31 09:00:00`. */
function formatInZone(at, zone) {
  if (!formatters.has(zone)) {
    const parts = { dateStyle: "short", timeStyle: "medium", timeZone: zone };
    formatters.set(zone, new Intl.DateTimeFormat("sv-SE", parts));
  }
  return formatters.get(zone).format(at);
}

/** Returns the UTC offset, as `+01:00`, at which `at` is the local time `shown`. */
function formatOffset(at, shown) {
  const minutes = Math.round((Date.parse(`${shown.replace(" ", "T")}Z`) - at) / 60000);
  return minutes === 0 ? "Z" : (minutes < 0 ? "-" : "+") + new Date(Math.abs(minutes) * 60000).toISOString().slice(11, 16);
}

/** Returns the time zone for an element's timestamps; `undefined` means the browser's. */
function zoneOf(element) {
  const chosen = localStorage.getItem("zone") ?? "utc";
  const scheduleZone = chosen === "theirs" && element.closest("[data-zone]")?.dataset.zone;
  if (scheduleZone) return scheduleZone;
  return chosen === "mine" ? undefined : "UTC";
}

/** Renders every timestamp under `root` in the chosen time zone. */
function showTimes(root) {
  for (const time of root.querySelectorAll("time")) {
    const at = new Date(time.dateTime);
    if (Number.isNaN(at.valueOf())) continue;
    let shown;
    try {
      shown = formatInZone(at, zoneOf(time));
      // A schedule's forms read times in its own zone, so a time in another needs its offset.
      const own = time.closest("[data-zone]")?.dataset.zone;
      if (own && formatInZone(at, own) !== shown) shown += formatOffset(at, shown);
    } catch {
      // The browser does not support this time zone.
      shown = formatInZone(at, "UTC");
    }
    if (time.dataset.form === "minute") shown = shown.slice(11, 16);
    if ("millis" in time.dataset) shown += `.${String(at.getMilliseconds()).padStart(3, "0")}`;
    time.title = `${time.dateTime} (UTC)`;
    if (time.dataset.near === "too") time.dataset.away = formatRelative(at);
    if (time.dataset.near === "only") [time.title, shown] = [shown, formatRelative(at)];
    if (time.textContent !== shown) time.textContent = shown;
  }
  for (const title of root.querySelectorAll("title[data-at]")) {
    title.textContent = `${formatInZone(new Date(title.dataset.at), zoneOf(title))}: ${title.dataset.says}`;
  }
}

// Auto-refresh.

/** Patches the DOM tree `old` to match `fresh`. Unchanged nodes stay in place, which preserves focus. */
function patch(old, fresh) {
  if (old.nodeName !== fresh.nodeName) return old.replaceWith(fresh);
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  const kept = old.nodeName === "DETAILS" ? ["open"] : [];
  if (old.matches(".time-input")) return;
  for (const { name } of [...old.attributes]) {
    if (!fresh.hasAttribute(name) && !kept.includes(name)) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  const [before, after] = [[...old.childNodes], [...fresh.childNodes]];
  before.slice(after.length).forEach((child) => child.remove());
  after.forEach((child, n) => (before[n] ? patch(before[n], child) : old.append(child)));
}

/** Whether the content must not move: the user is in a form or a menu, or has selected rows.
 *  The buttons at the top of a page do not count as hovered, because the pointer rests there after a click. */
function isInUse() {
  return main.querySelector("form:hover:not(.page-actions *), form:focus-within, .menu[open], .selectable :checked") !== null;
}

/** Identifies the content on display, so that the server can omit an unchanged page. */
let contentTag = "";
/** When the content on display was last known to be current. */
let currentAt = Date.now();

/** Fetches the page again and patches it in. Returns the delay until the next refresh, in milliseconds. */
async function refresh() {
  const signal = AbortSignal.timeout(REFRESH_TIMEOUT_MS);
  const response = await fetch(location.href, { headers: { "x-again": contentTag }, redirect: "manual", signal });
  // A redirect means that the user must sign in again.
  if (response.type === "opaqueredirect") return location.reload();
  // Only the node states its render time. Any other response comes from a proxy.
  const renderMs = /page;dur=([\d.]+)/.exec(response.headers.get("server-timing"))?.[1];
  if (renderMs === undefined || response.status >= 500) throw new Error(`HTTP ${response.status}`);
  if (response.status === 204) currentAt = Date.now();
  else {
    const page = main.cloneNode(false);
    page.innerHTML = await response.text();
    if (!isInUse()) {
      [contentTag, currentAt] = [response.headers.get("x-seen") ?? "", Date.now()];
      showTimes(page);
      patch(main, page);
    }
  }
  showTimes(main);
  return Math.min(Math.max(MIN_REFRESH_MS, renderMs * RENDER_TIME_FACTOR), MAX_REFRESH_MS);
}

const isLive = () => byId("live").getAttribute("aria-pressed") === "true";

/** Shows whether the page is live, and marks its content as stale if it is not. */
function showConnection(isLost) {
  const isHeld = Date.now() - currentAt > 2 * MAX_REFRESH_MS;
  const state = isLost ? "Disconnected" : isLive() && !isHeld ? "Live" : "Paused";
  byId("live").textContent = isLost ? "Offline" : state;
  byId("live").classList.toggle("lost", isLost);
  const zone = zoneOf(main);
  const since = `${formatInZone(currentAt + clockOffset, zone).slice(11)} ${zone ?? ""}`.trim();
  const notice = state === "Live" ? "" : `${state}. This page shows data from ${since}.`;
  if (byId("disconnected").textContent !== notice) byId("disconnected").textContent = notice;
}

/** Reveals the button that pauses and resumes live updates. */
function bindLiveButton(onChange) {
  byId("live").hidden = false;
  byId("live").addEventListener("click", () => {
    byId("live").setAttribute("aria-pressed", String(!isLive()));
    onChange();
  });
}

function startAutoRefresh() {
  let timer;
  const next = async () => {
    let [delay, isLost] = [MIN_REFRESH_MS, false];
    if (isLive() && !document.hidden) {
      try {
        delay = await refresh();
      } catch {
        isLost = true;
      }
    }
    showConnection(isLost);
    clearTimeout(timer);
    timer = setTimeout(next, delay);
  };
  bindLiveButton(next);
  // Refresh immediately when the tab becomes visible again.
  document.addEventListener("visibilitychange", () => document.hidden || next());
  timer = setTimeout(next, MIN_REFRESH_MS);
}

// Forms.

/** Reveals the date picker beside a text field for a time, and copies what is picked into that field. */
function bindTimePicker(picker) {
  const field = picker.previousElementSibling;
  picker.hidden = false;
  picker.addEventListener("focus", () => (picker.value = field.value.trim().replace(" ", "T").slice(0, 16)));
  picker.addEventListener("input", () => (field.value = picker.value.replace("T", " ")));
}

/** Closes the open menus, except the one that contains `element`. */
function closeMenus(element) {
  for (const menu of main.querySelectorAll(".menu[open]")) menu.open = menu.contains(element);
}

/** Updates a form's preview as the user types, debounced. */
function startPreview(form) {
  let timer;
  const show = async () => {
    const query = new URLSearchParams(new FormData(form));
    const url = `${form.action}?${query}`;
    const response = await fetch(url, { headers: { "x-again": "" } });
    const page = document.createElement("div");
    page.innerHTML = await response.text();
    const [into, from] = [main, page].map((root) => root.querySelector("[data-preview]"));
    if (!into || !from) return;
    showTimes(from);
    into.replaceChildren(...from.childNodes);
    history.replaceState(null, "", url);
  };
  form.addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(() => show().catch(() => {}), 200);
  });
}

/** Updates the next runs in a schedule's form as the user types, debounced. */
function startNextRuns(target) {
  const form = target.closest("form");
  let [timer, latest] = [undefined, 0];
  const show = async () => {
    const request = ++latest;
    const body = new URLSearchParams(new FormData(form));
    body.set("preview", "true");
    const response = await fetch(location.href, { method: "POST", body, headers: { "x-again": "" }, redirect: "manual" });
    const html = await response.text();
    if (request !== latest) return;
    if (response.ok) target.innerHTML = html;
    else target.textContent = "The preview is unavailable.";
    showTimes(target);
  };
  form.addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(() => show().catch(() => {}), 200);
  });
}

/** Keeps the checkbox that selects all rows in step with those of the rows. */
function selectRows({ target }) {
  const all = main.querySelector("#select-all input");
  const rows = [...main.querySelectorAll(".selectable input")];
  if (target === all) rows.forEach((row) => (row.checked = all.checked));
  else if (all) all.checked = rows.every((row) => row.checked);
}

// The change feed.

const MAX_ROWS = 200;
/** Display names of the built-in principals, as in `api::display_principal`. */
const PRINCIPALS = new Map([["token", "the API token"], ["loopback", "a local client"]]);

/** Streams events into the table. Rows are added in batches, so that a busy cluster does not freeze the page. */
function streamEvents(container) {
  const [rows, status] = [container.querySelector("tbody"), byId("told")];
  let [pending, count] = [[], 0];
  const source = new EventSource(container.dataset.stream);
  const cell = (...content) => {
    const cell = document.createElement("td");
    cell.append(...content);
    return cell;
  };
  const link = (subject, type) => {
    const link = document.createElement("a");
    const [app, id] = subject.split("/");
    link.textContent = subject;
    link.href = id ? `${consoleUrl}/tasks/${encodeURIComponent(app)}/${encodeURIComponent(id)}`
      : type.startsWith("schedule") ? `${consoleUrl}/schedules/${encodeURIComponent(subject)}` : consoleUrl;
    return link;
  };
  const row = (event) => {
    const row = document.createElement("tr");
    const type = event.type.replace(/^horolog\.(task\.)?|\.v1$/g, "");
    const time = document.createElement("time");
    time.dateTime = event.time;
    time.dataset.millis = "";
    const data = event.data ?? {};
    const details = [data.error ?? data.reason, data.message, data.by && `by ${PRINCIPALS.get(data.by) ?? data.by}`].filter(Boolean).join(", ");
    row.append(cell(time), cell(type), cell(link(event.subject ?? "", type)), cell(details));
    return row;
  };
  let isLost = false;
  source.onopen = () => {
    isLost = false;
    status.textContent = "Listening.";
  };
  source.onerror = () => {
    isLost = true;
    const isClosed = source.readyState === EventSource.CLOSED;
    status.textContent = isClosed ? "The node closed the connection. Reload the page." : "Reconnecting…";
  };
  source.onmessage = ({ data }) => {
    count += 1;
    pending.push(data);
    if (pending.length > MAX_ROWS) pending.shift();
  };
  setInterval(() => {
    if (isLive() && !isLost) currentAt = Date.now();
    showConnection(isLost);
    if (pending.length === 0 || !isLive()) return;
    rows.prepend(...pending.reverse().map((data) => row(JSON.parse(data))));
    pending = [];
    while (rows.rows.length > MAX_ROWS) rows.lastElementChild.remove();
    status.textContent = `${count.toLocaleString("en")} events since this page was opened.`;
    showTimes(rows);
  }, 500);
}

// Preferences.

/** Reveals a `<select>` and persists its value in local storage under `name`. */
function bindPreference(id, name, onChange) {
  const select = byId(id);
  select.hidden = false;
  select.value = localStorage.getItem(name) ?? select.options[0].value;
  select.addEventListener("change", () => {
    localStorage.setItem(name, select.value);
    onChange(select.value);
  });
}

/** Tells the node the chosen time zone, in which its forms show and read times. */
function sendZone() {
  const chosen = byId("zone").value;
  const zone = chosen === "mine" ? Intl.DateTimeFormat().resolvedOptions().timeZone : chosen;
  const seconds = chosen === "utc" ? 0 : 400 * 86400;
  document.cookie = `horolog-zone=${zone}; Path=${new URL(consoleUrl).pathname}; Max-Age=${seconds}; SameSite=Strict`;
}

if (main) {
  bindPreference("zone", "zone", () => {
    sendZone();
    showTimes(main);
  });
  sendZone();
  bindPreference("theme", "theme", (theme) => (document.documentElement.dataset.theme = theme));
  showTimes(main);
  setInterval(() => document.hidden || showTimes(main), 10000);
  const [previewForm, stream] = [main.querySelector("form[data-typed]"), main.querySelector("[data-stream]")];
  if (previewForm) startPreview(previewForm);
  // Behind a proxy, only the browser knows the console's public address.
  const address = main.querySelector("input[name=console_url]");
  if (address) address.value ||= new URL("../..", location.href).href;
  if (stream) {
    bindLiveButton(() => {});
    streamEvents(stream);
  }
  const nextRuns = main.querySelector("[data-next-runs]");
  if (nextRuns) startNextRuns(nextRuns);
  main.addEventListener("change", selectRows);
  main.querySelectorAll(".time-input [type=datetime-local]").forEach(bindTimePicker);
  document.addEventListener("click", ({ target }) => closeMenus(target));
  document.addEventListener("keydown", ({ key }) => key === "Escape" && closeMenus(null));
  // Never refresh a form, a confirmation prompt, or a form's result, which is shown only once.
  const isStatic = "submitted" in main.dataset || main.querySelector("form.editor") !== null;
  if (!previewForm && !stream && !isStatic) startAutoRefresh();
}
