// Requests the counters of the server once a second, and shows their changes.
"use strict";

const PERIOD_MS = 1000;
/** A hidden tab asks less often. Only its title is visible, and that must still warn of a problem. */
const HIDDEN_PERIOD_MS = 10000;
/** The server counts as unresponsive if an answer takes longer than this. */
const LATE_MS = 3000;
const TIMEOUT_MS = 10000;
/** The charts cover this time, and the tables the last few seconds of it. */
const CHART_MS = 120000;
const RECENT_SECS = 10;

/** The answers, oldest first: when each came (`at`), its counters (`now`), and their growth since the one before (`last`). */
const samples = [];
/** The times without an answer, oldest first. While one lasts, its `to` is null. */
const outages = [];
let cursor = null;

const $ = (id) => document.getElementById(id);

function element(name, text, className) {
  const it = document.createElement(name);
  if (text !== undefined) it.textContent = text;
  if (className) it.className = className;
  return it;
}

// Numbers for people

function scaled(value, units, base) {
  let at = 0;
  while (value >= base * 0.9995 && at < units.length - 1) {
    value /= base;
    at += 1;
  }
  const digits = at === 0 || value >= 100 ? 0 : value >= 10 ? 1 : 2;
  return Number(value.toFixed(digits)) + units[at];
}

function count(value) {
  if (value > 0 && value < 0.05) return "< 0.1";
  if (value < 10) return String(Number(value.toFixed(1)));
  return value < 1000 ? String(Math.round(value)) : scaled(value, ["", "k", "M", "G"], 1000);
}
const bytes = (value) => scaled(value, [" B", " KB", " MB", " GB", " TB"], 1024);

function percent(part) {
  if (part > 0 && part < 0.001) return "< 0.1%";
  return `${Number((part * 100).toFixed(part < 0.1 ? 1 : 0))}%`;
}

/** The name of a command as people write it: `CONFIG GET`. */
const written = (name) => name.replace("|", " ").toUpperCase();

function duration(ns) {
  if (ns === null) return "-";
  if (ns < 1e3) return "< 1 \u00b5s";
  if (ns < 1e6) return `${(ns / 1e3).toFixed(ns < 1e4 ? 1 : 0)} \u00b5s`;
  if (ns < 1e9) return `${(ns / 1e6).toFixed(ns < 1e7 ? 1 : 0)} ms`;
  return `${(ns / 1e9).toFixed(1)} s`;
}

function age(secs) {
  if (secs < 1) return "now";
  if (secs < 60) return `${Math.round(secs)} s`;
  if (secs < 3600) return `${Math.floor(secs / 60)} min`;
  if (secs < 2 * 86400) return `${Math.floor(secs / 3600)} h`;
  return `${Math.floor(secs / 86400)} days`;
}

const ago = (secs) => secs < 1 ? "just now" : `${age(secs)} ago`;

const plural = (number, one, many) => `${count(number)} ${number === 1 ? one : many}`;

// Differences between two samples

/** The increase of a counter. After CONFIG RESETSTAT it counts from 0. */
const grown = (before, now) => now >= before ? now - before : now;

/** The counts of durations by their upper limits that `now` has and `before` has not. */
function newTimes(before, now) {
  const times = new Map();
  for (let at = 0; at < now.length; at += 2) times.set(now[at], now[at + 1]);
  for (let at = 0; at < before.length; at += 2) {
    const left = (times.get(before[at]) ?? 0) - before[at + 1];
    if (left < 0) return new Map();
    times.set(before[at], left);
  }
  return times;
}

/** The time that a share of the calls does not exceed. */
function quantile(times, share) {
  const limits = [...times.keys()].sort((a, b) => a - b);
  const total = limits.reduce((sum, limit) => sum + times.get(limit), 0);
  let seen = 0;
  for (const limit of limits) {
    seen += times.get(limit);
    if (seen > 0 && seen >= total * share) return limit;
  }
  return null;
}

function changes(before, now) {
  const secs = (now.uptime_us - before.uptime_us) / 1e6;
  const known = new Map(before.commands.map((command) => [command.name, command]));
  const all = new Map();
  const commands = now.commands.map((command) => {
    const old = known.get(command.name) ?? { calls: 0, rejected: 0, ns: 0, failed: 0, times: [] };
    const times = newTimes(old.times, command.times);
    for (const [limit, number] of times) all.set(limit, (all.get(limit) ?? 0) + number);
    return {
      name: command.name,
      requests: grown(old.calls + old.rejected, command.calls + command.rejected),
      ns: grown(old.ns, command.ns),
      failed: grown(old.failed, command.failed),
      typical: quantile(times, 0.5),
      slowest: quantile(times, 0.99),
    };
  });
  const totals = {};
  for (const name in now.totals) totals[name] = grown(before.totals[name], now.totals[name]);
  const loop = {};
  for (const name in now.loop) loop[name] = grown(before.loop[name], now.loop[name]);
  const tiered = {};
  for (const name in now.tiered) tiered[name] = grown(before.tiered?.[name] ?? 0, now.tiered[name]);
  return {
    secs, commands, totals, loop, tiered,
    busy: Math.min(1, loop.busy_us / 1e6 / secs),
    typical: quantile(all, 0.5),
    slowest: quantile(all, 0.99),
  };
}

// Whether all is well

const NO_ANSWER_REMEDY = "Check that the process is running and not frozen, and that `metrics-port` is open to this machine. " +
  "If a slow command blocks the server, `SLOWLOG GET` shows it afterwards.";

/** Why the server is not ready, if it is not, and then its alerts. The server provides all the words. */
function problems({ why_not_ready, persistence, conditions }) {
  if (!why_not_ready) return conditions;
  const part = persistence.load_total ? ` (${percent(persistence.load_bytes / persistence.load_total)})` : "";
  return [{ text: why_not_ready + part }, ...conditions];
}

/** The list item of a problem, still without its text. */
function problemItem({ name, remedy }) {
  const item = element("li");
  if (name) item.append(element("code", name, "name"));
  item.append(element("p", "", "problem"));
  if (remedy) {
    const parts = remedy.split("`").map((part, at) => at % 2 === 1 ? element("code", part) : part);
    item.appendChild(element("p", "What to do: ", "remedy")).append(...parts);
  }
  return item;
}

/** Leaves an unchanged text alone, so that a screen reader does not repeat it. */
function setText(it, text) {
  if (it.textContent !== text) it.textContent = text;
}

function showVerdict(title, problems) {
  const isWell = problems.length === 0;
  $("verdict").className = isWell ? "well" : "ill";
  setText($("verdict-title"), title);
  $("guide").hidden = !problems.some((problem) => problem.name);

  // The numbers in a text change every second. The remedies stay in place, so that the reader can select and copy them.
  const list = $("problems");
  const key = JSON.stringify(problems.map(({ name, remedy }) => [name, remedy]));
  if (list.dataset.key !== key) list.replaceChildren(...problems.map(problemItem));
  list.dataset.key = key;
  for (const [at, it] of list.querySelectorAll(".problem").entries()) setText(it, `${problems[at].text}.`);

  const port = $("port").textContent;
  document.title = isWell ? `Dovetail ${port}` : `\u26a0 Dovetail ${port}: ${title}`;
}

function showHealth(now) {
  const title = now.why_not_ready ? "Not ready" : now.conditions.length > 0 ? "Needs attention" : "Healthy";
  showVerdict(title, problems(now));
}

// The parts of the page

function fill(id, main, unit, detail) {
  $(id).replaceChildren(main, unit ? element("small", ` ${unit}`) : "");
  $(`${id}-detail`).textContent = detail;
}

/** How the memory compares with its limit. Buffers do not count towards it, so they are no reason for an alert. */
function memoryShare({ used, max, excess, is_max_ignored }) {
  if (max === 0) return "no limit";
  const limit = `maxmemory (${bytes(max).replace(" ", "\u00a0")})`;
  if (is_max_ignored) return `${percent(used / max)} of ${limit}, not enforced`;
  if (used > max && excess === 0) return `within ${limit}, plus buffers`;
  return `${percent(Math.min(used, max + excess) / max)} of ${limit}`;
}

function showTiles(now, last) {
  const { clients, memory, keys } = now;
  const totals = last.totals;
  const rate = (number) => count(number / last.secs);
  fill("rate", rate(totals.requests), "/s", `${bytes(totals.bytes_out / last.secs)}/s sent`);
  fill("latency", duration(last.slowest), "", last.slowest === null ? "no command ran" : "p99");
  fill("load", percent(last.busy), "", "of the event loop");
  fill("memory", bytes(memory.used), "", memoryShare(memory));
  const reads = totals.hits + totals.misses;
  fill("keys", count(keys.total), "", reads > 0 ? `${percent(totals.hits / reads)} hit ratio` : "no reads");
  const waiting = clients.blocked > 0 ? `, ${count(clients.blocked)} blocked` : "";
  fill("clients", count(clients.connected), "", `of ${count(clients.max)}${waiting}`);
}

/** Replaces the rows of a table. A cell is a text or an element; the first one names the row. */
function rows(id, lines, none) {
  const body = lines.map((cells) => {
    const row = element("tr");
    cells.forEach((cell, at) => {
      const it = cell instanceof HTMLTableCellElement ? cell : element(at === 0 ? "th" : "td", cell);
      if (at === 0) it.scope = "row";
      row.append(it);
    });
    return row;
  });
  if (body.length === 0) {
    const cell = element("td", none, "none");
    cell.colSpan = 6;
    const row = element("tr");
    row.append(cell);
    body.push(row);
  }
  $(id).replaceChildren(...body);
}

/** Replaces a list of names and values. */
function facts(id, pairs) {
  $(id).replaceChildren(...pairs.flatMap(([name, value]) => [element("dt", name), element("dd", value)]));
}

function shareCell(share) {
  const cell = element("td", undefined, "bar-column");
  const bar = element("div", undefined, "bar");
  const length = element("i");
  length.style.width = `${share * 75}%`;
  bar.append(length, element("span", percent(share)));
  cell.append(bar);
  return cell;
}

function showCommands(now, recent) {
  const used = recent.commands.filter((command) => command.requests > 0);
  const all = used.reduce((sum, command) => sum + command.ns, 0) || 1;
  used.sort((a, b) => b.ns - a.ns);
  rows("commands", used.slice(0, 8).map((command) => [
    written(command.name),
    shareCell(command.ns / all),
    `${count(command.requests / recent.secs)}/s`,
    element("td", duration(command.typical), "minor"),
    element("td", duration(command.slowest), command.slowest > 1e7 ? "high" : ""),
    element("td", count(command.failed), command.failed > 0 ? "high" : ""),
  ]), `No requests in the last ${RECENT_SECS} seconds`);
  const slow = now.slow.slice(0, 8).map((entry) => [
    written(entry.command),
    duration(entry.us * 1000),
    ago(now.unix_us / 1e6 - entry.unix_secs),
  ]);
  const threshold = now.slow_threshold_us;
  const limit = threshold < 0 ? "The slow log is off" : `Commands over ${duration(threshold * 1000).replace("< ", "")}`;
  rows("slow", slow, "None so far");
  $("slow-detail").textContent = `${limit}. SLOWLOG GET shows their arguments.`;
}

const PURPOSES = {
  data: "Keys and values",
  key_index: "Main hash table",
  expiry_index: "Expire times",
  tiered_index: "Cold store index",
  tiered_buffers: "Cold store buffers",
  clients: "Clients and their buffers",
  cluster_links: "Cluster bus links",
  replication: "Replication backlog",
  append_only_file: "AOF buffers",
  snapshot: "Snapshot buffers",
  other_buffers: "Other buffers",
  scripts: "Scripts and functions",
  tracked_keys: "Tracking table",
  startup: "Startup overhead",
};

function showMemory({ memory }) {
  const parts = Object.entries(memory.purposes).filter(([, size]) => size > 0);
  parts.sort((a, b) => b[1] - a[1]);
  const color = (at) => `part-${Math.min(at + 1, 6)}`;
  $("memory-bar").replaceChildren(...parts.map(([, size], at) => {
    const part = element("i", undefined, color(at));
    part.style.flexGrow = size;
    return part;
  }));
  $("memory-parts").replaceChildren(...parts.map(([name, size], at) => {
    const line = element("li");
    line.append(element("span", undefined, `swatch ${color(at)}`), PURPOSES[name] ?? name, element("b", bytes(size)));
    return line;
  }));
}

function showKeys(now, recent) {
  const { databases, keys } = now;
  const lines = databases.map((db) => [String(db.number), count(db.keys), count(db.expiring)]);
  if (keys.databases > databases.length) lines.push([`All ${keys.databases}`, count(keys.total), count(keys.expiring)]);
  rows("databases", lines, "No keys");
  const { expired, evicted } = recent.totals;
  const each = (number) => `${count(number / recent.secs)}/s`;
  $("databases-detail").textContent = `${each(expired)} expire, ${each(evicted)} are evicted (${now.memory.policy})`;
  const hottest = now.hottest_key_percent;
  $("hottest-detail").textContent = hottest >= 1 ? `The hottest key gets ${hottest}% of the requests. HOTKEYS LIST names it.` : "";
}

const STORE_STATES = { ok: "writable", busy: "I/O-bound", full: "at its limit", failed: "cannot write" };

function showTiering({ tiered, memory }, recent) {
  for (const card of document.querySelectorAll(".tiered")) card.hidden = !tiered;
  if (!tiered) return;
  const done = recent.tiered;
  const each = (number) => `${count(number / recent.secs)}/s`;
  const waits = (number, us) => number > 0 ? `${each(number)}, ${duration(us * 1000 / number)} each` : "none";
  const limit = tiered.max_disk_bytes > 0 ? ` of ${bytes(tiered.max_disk_bytes)}` : "";
  const share = memory.max > 0 ? `, ${percent(tiered.keys_memory_bytes / memory.max)} of maxmemory` : "";
  facts("tiered-sizes", [
    ["Store", `${tiered.store}: ${STORE_STATES[tiered.state]}`],
    ["Cold values", count(tiered.cold_values)],
    ["Hot values that can spill", `${count(tiered.hot_values)}, ${count(tiered.copied_values)} with a copy on disk`],
    ["Space on disk", `${bytes(tiered.disk_bytes)}${limit}, for ${bytes(tiered.live_bytes)} of values`],
    ["Memory for keys and tables", bytes(tiered.keys_memory_bytes) + share],
    ["Spills and fetches", `${each(done.spills + done.skipped_spills)} spilled, ${each(done.fetches)} fetched`],
  ]);
  facts("tiered-costs", [
    ["Memory hit ratio", done.requests > 0 ? percent(Math.max(0, 1 - done.misses / done.requests)) : "-"],
    ["Read stalls", waits(done.read_waits, done.read_wait_us)],
    ["Write stalls", waits(done.write_waits, done.write_wait_us)],
    ["Blocking reads", done.blocking_reads > 0 ? each(done.blocking_reads) : "none"],
    ["Written to disk", `${bytes(done.written_bytes / recent.secs)}/s`],
    ["Write amplification", tiered.spilled_bytes > 0 ? (tiered.written_bytes / tiered.spilled_bytes).toFixed(2) : "-"],
  ]);
}

const UNITS = {
  things: count,
  events: count,
  bytes,
  percent: (value) => `${value}%`,
  us: (value) => duration(value > 0 ? value * 1000 : null),
};

const capitalized = (text) => text[0].toUpperCase() + text.slice(1).replaceAll("_", " ");

/** A row of a report. `before` has the values of `secs` seconds ago, if the row was listed then. */
function reportRow(metrics, name, values, before, secs) {
  const row = element("tr");
  const head = element("th", name);
  head.scope = "row";
  head.title = name;
  row.append(head, ...metrics.map(({ unit }, at) => {
    const cell = element("td", UNITS[unit](values[at]), unit === "percent" && values[at] < 100 ? "high" : "");
    const growth = unit === "events" && before ? grown(before[at], values[at]) : 0;
    if (growth > 0) cell.append(element("small", ` +${count(growth / secs)}/s`));
    return cell;
  }));
  return row;
}

/** The card of a module, such as search with its indexes. `old` is its report of `secs` seconds ago. */
function reportCard(report, old, secs) {
  const { metrics, items } = report;
  const heads = element("tr");
  for (const { name, help } of [{ name: report.item, help: "" }, ...metrics]) {
    heads.append(Object.assign(element("th", capitalized(name)), { scope: "col", title: help }));
  }
  const known = new Map(old?.items.map((item) => [item.name, item.values]));
  const table = element("table");
  table.createTHead().append(heads);
  table.createTBody().append(
    reportRow(metrics, `All ${report.count}`, report.totals, old?.totals, secs),
    ...items.map((item) => reportRow(metrics, item.name, item.values, known.get(item.name), secs)),
  );
  const notes = items.filter((item) => item.last_error).map((item) => `Last error in ${item.name}: ${item.last_error}.`);
  if (items.length < report.count) {
    notes.push(`${items.length} of ${report.count} are listed by name, as metrics-max-names allows. See also INFO ${report.name}.`);
  }
  const card = element("section", undefined, "card report");
  card.append(element("h2", `${capitalized(report.name)} ${report.plural}`), table, ...notes.map((note) => element("p", note, "detail")));
  return card;
}

function showModules(now, before, recent) {
  const scrolled = [...$("modules").children].map((card) => card.scrollLeft);
  const cards = now.modules.map((report) => reportCard(report, before.modules.find((it) => it.name === report.name), recent.secs));
  $("modules").hidden = cards.length === 0;
  $("modules").replaceChildren(...cards);
  cards.forEach((card, at) => { card.scrollLeft = scrolled[at] ?? 0; });
}

function role({ primary, replicas }) {
  if (primary) return `Replica of ${primary.host}:${primary.port}, ${primary.link}`;
  return replicas.length > 0 ? `Primary with ${plural(replicas.length, "replica", "replicas")}` : "Primary without replicas";
}

function showReplication(now) {
  const { primary, replicas } = now;
  const sentences = [`${role(now)}.`];
  if (primary) {
    const secs = primary.silent_secs;
    sentences.push(secs === null ? "The primary has sent no data yet." : `The primary last sent data ${ago(secs)}.`);
  }
  $("replication-detail").textContent = sentences.join(" ");
  const { cluster } = now;
  $("cluster-detail").hidden = !cluster;
  if (cluster) {
    const nodes = `${plural(cluster.nodes, "node", "nodes")} in ${plural(cluster.shards, "shard", "shards")}`;
    $("cluster-detail").textContent = `In a cluster of ${nodes}. This shard has ${cluster.own_slots} of 16384 slots`;
  }
  $("replicas-table").hidden = replicas.length === 0;
  rows("replicas", replicas.map((replica) => [
    `${replica.address}:${replica.port}`,
    replica.state,
    ago(replica.lag_secs),
    bytes(replica.behind_bytes),
  ]), "");
}

function showWaiting(now, recent) {
  const { loop } = recent;
  const each = (part, whole) => whole > 0 ? (part / whole).toFixed(1) : "-";
  facts("waiting", [
    ["Poller", now.poller],
    ["Polls per second", count(loop.waits / recent.secs)],
    ["Events per poll", each(loop.events, loop.waits)],
    ["System calls per event", each(loop.syscalls, loop.events)],
    ["Busy time per iteration", loop.turns > 0 ? duration(loop.busy_us * 1000 / loop.turns) : "-"],
  ]);
}

// Charts

function svg(name, attributes, text) {
  const it = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const key in attributes) it.setAttribute(key, attributes[key]);
  if (text !== undefined) it.textContent = text;
  return it;
}

/** The next round number that is not below a value. */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 1.5, 2, 3, 5, 7.5, 10].find((step) => step * power >= value) * power;
}

/** Splits the points of a line where there is no value, or where the page has had no answers. A point is `[time, value]`. */
function stretches(read) {
  const all = [[]];
  for (const { at, last, isAfterGap } of samples) {
    const value = last && read(last);
    if (value === null || isAfterGap) all.push([]);
    if (value !== null) all.at(-1).push([at, value]);
  }
  return all.filter((points) => points.length > 0);
}

/** The bands that mark the outages up to the time `end`. `x` places a time. */
function outageBands(x, end, top, bottom) {
  return outages.flatMap(({ from, to }) => {
    const left = Math.max(0, x(from));
    const width = Math.max(1, x(to ?? end) - left);
    const band = svg("rect", { class: "outage", x: left, y: top, width, height: bottom - top });
    const label = svg("text", { class: "outage-label", x: left + width / 2, y: top + 18, "text-anchor": "middle" }, "no answer");
    return width > 70 ? [band, label] : [band];
  });
}

/** Draws lines over the last two minutes. A line has a class, a function that reads a sample, and may have an area. */
function draw(id, lines, format, least) {
  const chart = $(id);
  const { clientWidth: width, clientHeight: height } = chart;
  if (width === 0) return;

  const end = Date.now();
  const bottom = height - 18;
  const paths = lines.map((line) => stretches(line.read));
  const top = roundUp(Math.max(least, ...paths.flat(2).map(([, value]) => value)));
  const x = (time) => width * (1 - (end - time) / CHART_MS);
  const y = (value) => bottom - (bottom - 14) * value / top;

  const parts = outageBands(x, end, y(top), bottom);
  parts.push(...[0, 0.5, 1].flatMap((part) => [
    svg("line", { class: "grid", x1: 0, x2: width, y1: y(top * part), y2: y(top * part) }),
    part > 0 ? svg("text", { x: 0, y: y(top * part) - 4 }, format(top * part)) : svg("text", { x: 0, y: height - 3 }, "2 minutes ago"),
  ]));
  parts.push(svg("text", { x: width, y: height - 3, "text-anchor": "end" }, "now"));

  for (const [number, line] of lines.entries()) {
    for (const points of paths[number]) {
      // The final step of no length makes a single point visible.
      const path = `M${points.map(([time, value]) => `${x(time).toFixed(1)} ${y(value).toFixed(1)}`).join("L")}h0`;
      if (line.hasArea) parts.push(svg("path", { class: "area", d: `${path}V${bottom}H${x(points[0][0]).toFixed(1)}Z` }));
      parts.push(svg("path", { class: line.className, d: path }));
    }
  }

  const readings = (sample) => lines.map((line) => {
    const value = sample?.last ? line.read(sample.last) : null;
    return value === null ? "-" : format(value);
  });
  const sampleAt = (time) => samples.findLast(({ at }) => Math.abs(at - time) < PERIOD_MS);
  const chosen = cursor === null ? undefined : sampleAt(end - (1 - cursor) * CHART_MS);
  if (chosen?.last) {
    const at = x(chosen.at);
    const isRight = cursor > 0.6;
    parts.push(svg("line", { class: "cursor", x1: at, x2: at, y1: 0, y2: bottom }));
    parts.push(svg("text", { class: "reading", x: at + (isRight ? -6 : 6), y: 11, "text-anchor": isRight ? "end" : "start" }, readings(chosen).join(" / ")));
  }
  chart.setAttribute("aria-label", isInOutage() ? "No answer" : `Now ${readings(samples.at(-1)).join(" and ")}`);
  chart.replaceChildren(...parts);
}

function drawCharts() {
  const start = Date.now() - CHART_MS;
  while (samples[0]?.at < start) samples.shift();
  while ((outages[0]?.to ?? start) < start) outages.shift();

  draw("rate-chart", [{ className: "", read: (last) => last.totals.requests / last.secs, hasArea: true }], count, 10);
  draw("latency-chart", [
    { className: "", read: (last) => last.typical },
    { className: "slowest", read: (last) => last.slowest },
  ], duration, 1e4);
}

// Once a second

const isInOutage = () => outages.at(-1)?.to === null;

/** Notes that the request of the time `askedAt` has failed or is late. */
function beginOutage(askedAt) {
  if (!isInOutage()) outages.push({ from: askedAt, to: null });
  showOutage();
}

function showOutage() {
  if (!isInOutage()) return;
  const secs = Math.max(1, (Date.now() - outages.at(-1).from) / 1000);
  const text = `No answer for ${age(secs)}, so the figures below are old. This page keeps trying`;
  document.body.classList.add("stale");
  showVerdict("The server does not answer", [{ text, remedy: NO_ANSWER_REMEDY }]);
  drawCharts();
}

/** Stores an answer. Returns the oldest counters that the tables should compare it with, if there are any. */
function record(now) {
  const at = Date.now();
  const previous = samples.at(-1);
  const isAfterGap = isInOutage() || at - previous?.at > PERIOD_MS + LATE_MS;
  if (isInOutage()) outages.at(-1).to = at;

  // Counters are of no use after a restart, and only the recent ones are needed as a whole.
  for (const sample of samples) {
    const isRecent = sample === previous || at - sample.at <= RECENT_SECS * 1000;
    if (!isRecent || sample.now?.started_unix_us !== now.started_unix_us) sample.now = null;
  }
  const before = samples.find((sample) => sample.now)?.now;
  samples.push({ at, now, last: before ? changes(previous.now, now) : null, isAfterGap });
  return before;
}

function show(now) {
  const before = record(now);
  $("port").textContent = now.port || "";
  $("role").textContent = role(now);
  $("about").textContent = `Version ${now.version}, running for ${age(now.uptime_us / 1e6).replace("now", "a moment")}`;
  showHealth(now);
  drawCharts();

  // Rates need two answers from the same process. Until then, the figures of an earlier process stay dimmed.
  document.body.classList.toggle("stale", !before);
  if (!before) return;
  const recent = changes(before, now);
  showTiles(now, samples.at(-1).last);
  showCommands(now, recent);
  showMemory(now);
  showKeys(now, recent);
  showTiering(now, recent);
  showModules(now, before, recent);
  showReplication(now);
  showWaiting(now, recent);
}

/** Returns null if the server does not answer. */
async function fetchOverview() {
  try {
    const response = await fetch("overview.json", { signal: AbortSignal.timeout(TIMEOUT_MS) });
    return response.ok ? await response.json() : null;
  } catch {
    return null;
  }
}

async function update() {
  const hasRecentAnswer = Date.now() - samples.at(-1)?.at < HIDDEN_PERIOD_MS;
  if (document.hidden && hasRecentAnswer && !isInOutage()) {
    setTimeout(update, PERIOD_MS);
    return;
  }

  const askedAt = Date.now();
  const late = setTimeout(beginOutage, LATE_MS, askedAt);
  const now = await fetchOverview();
  clearTimeout(late);
  setTimeout(update, PERIOD_MS);
  if (now) show(now);
  else beginOutage(askedAt);
}

for (const chart of document.querySelectorAll(".chart")) {
  chart.addEventListener("pointermove", (event) => {
    cursor = event.offsetX / chart.clientWidth;
    drawCharts();
  });
  chart.addEventListener("pointerleave", () => {
    cursor = null;
    drawCharts();
  });
}
addEventListener("resize", drawCharts);
setInterval(showOutage, PERIOD_MS);
update();
