// Requests the counters of the server once a second, and shows their changes.
"use strict";

const PERIOD_MS = 1000;
const RETRY_MS = 3000;
/** The charts show so many samples, and the tables cover the newest few of them. */
const KEPT = 121;
const RECENT = 10;

const samples = [];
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
    const old = known.get(command.name) ?? { calls: 0, ns: 0, failed: 0, times: [] };
    const times = newTimes(old.times, command.times);
    for (const [limit, number] of times) all.set(limit, (all.get(limit) ?? 0) + number);
    return {
      name: command.name,
      calls: grown(old.calls, command.calls),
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

const STATES = {
  loading: "The server is loading its data and refuses most commands",
  indexing: "The server is building its search indexes, and queries wait",
  syncing: "This replica is in a full resync with its primary",
  connecting: "This replica has no connection to its primary, and no data from it",
  cluster: "This cluster node serves no keys",
  busy: "A slow script is running, and all other commands are refused",
  stopping: "The server is stopping",
};

/** The alerts, which the server computes itself. */
function problems({ state, persistence, conditions }) {
  if (state === "ready") return conditions;
  const part = persistence.load_total ? ` (${percent(persistence.load_bytes / persistence.load_total)})` : "";
  return [(STATES[state] ?? state) + part, ...conditions];
}

function showVerdict(className, title, problems) {
  const text = [title, ...problems].join("\n");
  if ($("verdict").dataset.text === text) return;
  $("verdict").dataset.text = text;
  $("verdict").className = className;
  $("verdict-title").textContent = title;
  $("problems").replaceChildren(...problems.map((problem) => element("li", problem)));
  const port = $("port").textContent;
  document.title = className === "well" ? `Dovetail ${port}` : `\u26a0 Dovetail ${port}: ${title}`;
}

// The parts of the page

function fill(id, main, unit, detail) {
  $(id).replaceChildren(main, unit ? element("small", ` ${unit}`) : "");
  $(`${id}-detail`).textContent = detail;
}

/** How the memory compares with its limit. Buffers do not count towards it, so they are no reason for an alert. */
function memoryShare({ used, max, excess, is_max_ignored }) {
  if (max === 0) return "no limit";
  if (is_max_ignored) return `${percent(used / max)} of maxmemory (not enforced)`;
  if (used > max && excess === 0) return "within maxmemory, plus buffers";
  return `${percent(Math.min(used, max + excess) / max)} of maxmemory`;
}

function showTiles(now, last) {
  const { clients, memory, databases } = now;
  const totals = last.totals;
  const rate = (number) => count(number / last.secs);
  fill("rate", rate(totals.requests), "/s", `${bytes(totals.bytes_out / last.secs)}/s sent`);
  fill("latency", duration(last.slowest), "", last.slowest === null ? "no requests" : "p99");
  fill("load", percent(last.busy), "", "of the event loop");
  fill("memory", bytes(memory.used), "", memoryShare(memory));
  const keys = databases.reduce((sum, db) => sum + db.keys, 0);
  const reads = totals.hits + totals.misses;
  fill("keys", count(keys), "", reads > 0 ? `${percent(totals.hits / reads)} hit ratio` : "no reads");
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
  const used = recent.commands.filter((command) => command.calls > 0 || command.failed > 0);
  const all = used.reduce((sum, command) => sum + command.ns, 0) || 1;
  used.sort((a, b) => b.ns - a.ns);
  rows("commands", used.slice(0, 8).map((command) => [
    written(command.name),
    shareCell(command.ns / all),
    count(command.calls / recent.secs),
    element("td", duration(command.typical), "minor"),
    element("td", duration(command.slowest), command.slowest > 1e7 ? "high" : ""),
    element("td", count(command.failed), command.failed > 0 ? "minor high" : "minor"),
  ]), `No requests in the last ${RECENT} seconds`);
  const slow = now.slow.slice(0, 8).map((entry) => [
    written(entry.command),
    duration(entry.us * 1000),
    `${age(now.unix_us / 1e6 - entry.unix_secs)} ago`.replace("now ago", "now"),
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
  rows("databases", now.databases.map((db) => [String(db.number), count(db.keys), count(db.expiring)]), "No keys");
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

function showReplication(now) {
  const { primary, replicas } = now;
  const role = primary
    ? `A replica of ${primary.host}:${primary.port}: ${primary.link}, last heard ${age(primary.silent_secs).replace("now", "just now")}`
    : `A primary with ${plural(replicas.length, "replica", "replicas")}`;
  $("replication-detail").textContent = role;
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
    age(replica.lag_secs),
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

/** Draws lines over the last two minutes. A line has a class, a function that reads a sample, and may have an area. */
function draw(id, lines, format, least) {
  const chart = $(id);
  const { clientWidth: width, clientHeight: height } = chart;
  if (width === 0) return;
  const bottom = height - 18;
  const values = lines.map((line) => samples.map((sample) => sample.last ? line.read(sample.last) : null));
  const top = roundUp(Math.max(least, ...values.flat().map((value) => value ?? 0)));
  const x = (at) => width * (1 - (samples.length - 1 - at) / (KEPT - 1));
  const y = (value) => bottom - (bottom - 14) * value / top;
  const parts = [0, 0.5, 1].flatMap((part) => [
    svg("line", { class: "grid", x1: 0, x2: width, y1: y(top * part), y2: y(top * part) }),
    part > 0 ? svg("text", { x: 0, y: y(top * part) - 4 }, format(top * part)) : svg("text", { x: 0, y: height - 3 }, "2 minutes ago"),
  ]);
  parts.push(svg("text", { x: width, y: height - 3, "text-anchor": "end" }, "now"));
  lines.forEach((line, number) => {
    let path = "";
    let first = null;
    values[number].forEach((value, at) => {
      if (value === null) return;
      const isNew = path === "" || values[number][at - 1] === null;
      path += `${isNew ? "M" : "L"}${x(at).toFixed(1)} ${y(value).toFixed(1)}`;
      first ??= at;
    });
    if (path === "") return;
    if (line.hasArea) parts.push(svg("path", { class: "area", d: `${path}L${width} ${bottom}L${x(first).toFixed(1)} ${bottom}Z` }));
    parts.push(svg("path", { class: line.className, d: path }));
  });
  const at = cursor === null ? -1 : Math.round(samples.length - 1 - (1 - cursor) * (KEPT - 1));
  if (samples[at]?.last) {
    const text = values.map((line) => line[at] === null ? "-" : format(line[at])).join(" / ");
    const isRight = cursor > 0.6;
    parts.push(svg("line", { class: "cursor", x1: x(at), x2: x(at), y1: 0, y2: bottom }));
    parts.push(svg("text", { class: "reading", x: x(at) + (isRight ? -6 : 6), y: 11, "text-anchor": isRight ? "end" : "start" }, text));
  }
  const newest = values.map((line) => line.at(-1) ?? null);
  chart.setAttribute("aria-label", `Now ${newest.map((value) => value === null ? "-" : format(value)).join(" and ")}`);
  chart.replaceChildren(...parts);
}

function drawCharts() {
  draw("rate-chart", [{ className: "", read: (last) => last.totals.requests / last.secs, hasArea: true }], count, 10);
  draw("latency-chart", [
    { className: "", read: (last) => last.typical },
    { className: "slowest", read: (last) => last.slowest },
  ], duration, 1e4);
}

// Once a second

function show(now) {
  const previous = samples.at(-1)?.now;
  if (previous && now.uptime_us < previous.uptime_us) samples.length = 0; // The server was restarted.
  const hasPrevious = samples.length > 0 && now.uptime_us > previous.uptime_us;
  samples.push({ now, last: hasPrevious ? changes(previous, now) : null });
  if (samples.length > KEPT) samples.shift();
  // Only the newest samples are needed as a whole.
  const outdated = samples.at(-RECENT - 2);
  if (outdated) outdated.now = null;
  $("port").textContent = now.port || "";
  $("about").textContent = `Version ${now.version}, running for ${age(now.uptime_us / 1e6).replace("now", "a moment")}`;
  const { last } = samples.at(-1);
  if (!last) return;
  const before = samples.at(-Math.min(RECENT + 1, samples.length)).now;
  const recent = changes(before, now);
  const found = problems(now);
  showVerdict(found.length > 0 ? "ill" : "well", found.length > 0 ? "Alerts" : "Healthy", found);
  showTiles(now, last);
  showCommands(now, recent);
  showMemory(now);
  showKeys(now, recent);
  showTiering(now, recent);
  showModules(now, before, recent);
  showReplication(now);
  showWaiting(now, recent);
  drawCharts();
}

async function update() {
  let pause = PERIOD_MS;
  if (!document.hidden) {
    try {
      const response = await fetch("overview.json", { signal: AbortSignal.timeout(10000) });
      if (!response.ok) throw new Error(response.statusText);
      show(await response.json());
      document.body.classList.remove("stale");
    } catch (error) {
      pause = RETRY_MS;
      document.body.classList.add("stale");
      showVerdict("ill", "The server does not answer", ["The figures below are old. This page tries again every few seconds."]);
      console.warn(error);
    }
  }
  setTimeout(update, pause);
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
update();
