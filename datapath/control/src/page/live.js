// The state of the cluster: problems, charts and tables.
const EVERY = 5000;
const at = id => document.getElementById(id);
const make = (tag, text, kind) => {
  const element = document.createElement(tag);
  if (text !== undefined && text !== null) element.textContent = text;
  if (kind) element.className = kind;
  return element;
};
const drawn = (tag, attributes) => {
  const element = document.createElementNS('http://www.w3.org/2000/svg', tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  return element;
};
const scaled = (value, base, units) => {
  let unit = 0;
  while (value >= base * 0.9995 && unit + 1 < units.length) { value /= base; unit += 1; }
  return (unit && value < 100 ? value.toFixed(1) : Math.round(value)) + ' ' + units[unit];
};
const size = bytes => scaled(bytes, 1024, ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB']);
const speed = bytes => size(bytes) + '/s';
const rate = count => (count < 10 && count % 1 ? count.toFixed(1) : Math.round(count)) + '/s';
const time = micros => micros === null ? '–' : scaled(micros, 1000, ['µs', 'ms', 's']);
const percent = value => value === null ? '–' : value + ' %';
const age = seconds => {
  for (const [unit, length] of [['d', 86400], ['h', 3600], ['min', 60]]) if (seconds >= length) return Math.floor(seconds / length) + ' ' + unit;
  return Math.round(seconds) + ' s';
};
const clock = text => text ? new Date(text).toLocaleString([], { dateStyle: 'short', timeStyle: 'short' }) : '';

// A chart of the last hour: reads and writes as lines, or one line, and their values under the pointer.
class Chart {
  constructor(title, show, place = 'charts', words = { get: 'read', put: 'write' }) {
    [this.show, this.words] = [show, words];
    this.chosen = null;
    const section = make('section');
    section.append(make('h2', title));
    this.now = make('div', null, 'now');
    this.svg = drawn('svg', { preserveAspectRatio: 'none', role: 'img', 'aria-label': title });
    const axis = make('div', null, 'axis');
    [this.first, this.when] = [make('span'), make('span', 'now')];
    axis.append(this.first, this.when);
    section.append(this.now, this.svg, axis);
    at(place).append(section);
    this.svg.addEventListener('pointermove', event => {
      const box = this.svg.getBoundingClientRect();
      this.chosen = Math.max(0, Math.min(this.last, Math.round((event.clientX - box.left) / box.width * this.last)));
      this.draw();
    });
    this.svg.addEventListener('pointerleave', () => { this.chosen = null; this.draw(); });
  }
  update(step, gets, puts = []) {
    [this.step, this.lines] = [step, { get: gets, put: puts }];
    // The whole width is for the time that is known, from five minutes on.
    this.last = Math.max(gets.length, 30) - 1;
    this.svg.setAttribute('viewBox', `0 0 ${this.last} 100`);
    this.first.textContent = age(this.last * step) + ' ago';
    this.draw();
  }
  draw() {
    if (!this.lines) return;
    const all = [...this.lines.get, ...this.lines.put].filter(value => value !== null);
    const top = Math.max(...all, 0) || 1;
    this.svg.replaceChildren(drawn('line', { x1: 0, x2: this.last, y1: 99, y2: 99 }));
    this.now.replaceChildren();
    for (const [name, word] of Object.entries(this.words)) {
      const values = this.lines[name], first = this.last + 1 - values.length;
      let path = '', open = false;
      values.forEach((value, i) => {
        if (value === null) { open = false; return; }
        path += (open ? 'L' : 'M') + (first + i) + ' ' + (98 - value / top * 94).toFixed(1);
        // A single value between gaps is a point.
        if (!open && (values[i + 1] ?? null) === null) path += 'h' + this.last / 200;
        open = true;
      });
      this.svg.append(drawn('path', { d: path, class: name }));
      const value = values[this.chosen === null ? values.length - 1 : this.chosen - first];
      this.now.append(make('span', word + ' ' + (value === undefined ? '–' : this.show(value)), name));
    }
    const label = make('span', 'max ' + this.show(all.length ? Math.max(...all) : 0), 'soft');
    this.now.append(label);
    if (this.chosen !== null) this.svg.append(drawn('line', { x1: this.chosen, x2: this.chosen, y1: 0, y2: 100, class: 'cursor' }));
    this.when.textContent = this.chosen === null || this.chosen === this.last ? 'now' : age((this.last - this.chosen) * this.step) + ' ago';
  }
}
const charts = {
  bytes: new Chart('Throughput', speed), requests: new Chart('Requests', rate), latency: new Chart('Mean latency', time),
  hits: new Chart('Hit rate in bytes', percent, 'cache-charts', { get: 'hits' }), origin: new Chart('From origins', speed, 'cache-charts', { get: 'read' }),
};

const table = (id, empty, columns, rows) => {
  const head = make('tr'), body = make('tbody');
  for (const [name] of columns) head.append(make('th', name));
  for (const row of rows) {
    const line = make('tr');
    for (const [name, cell] of columns) {
      const field = make('td'), value = cell(row);
      field.dataset.name = name;
      field.append(value instanceof Node ? value : document.createTextNode(value ?? ''));
      if (value === '' || value === null) field.replaceChildren();
      line.append(field);
    }
    body.append(line);
  }
  const top = make('thead');
  top.append(head);
  at(id).replaceChildren(...(rows.length ? [top, body] : [make('caption', empty, 'soft')]));
};
const KINDS = { ok: 'good', done: 'good', runs: 'good', away: 'bad', failed: 'bad', full: 'bad', out: 'bad' };
const WORDS = { out: 'out of service', high: 'nearly full', silent: 'does not answer' };
const word = state => make('span', WORDS[state] ?? state, KINDS[state] ?? 'warn');
const bar = (percent, text, kind) => {
  const cell = make('span'), box = make('span', null, 'bar ' + kind), fill = make('i');
  fill.style.width = Math.min(100, percent) + '%';
  box.append(fill);
  cell.append(box, text);
  return cell;
};

const showState = live => {
  const { cluster, history, problems } = live, step = history.step_seconds;
  const bad = problems.filter(problem => problem.severity === 'critical').length;
  const state = at('state');
  state.textContent = bad ? bad + ' critical' : problems.length ? problems.length + (problems.length > 1 ? ' warnings' : ' warning') : 'all well';
  state.className = bad ? 'bad' : problems.length ? 'warn' : 'good';
  document.title = (problems.length ? '(' + problems.length + ') ' : '') + 'Weir';
  const hosts = new Set(live.nodes.map(node => node.host)).size;
  at('cluster').textContent = `cluster ${cluster.uuid} · ${live.nodes.length} nodes on ${hosts} ${hosts === 1 ? 'host' : 'hosts'} · ${cluster.buckets} ${cluster.buckets === 1 ? 'bucket' : 'buckets'} · version ${cluster.version}`;
  const list = at('problems');
  list.hidden = !problems.length;
  list.querySelector('ul').replaceChildren(...problems.map(({ severity, problem, action }) => {
    const item = make('li', null, severity);
    item.append(make('div', problem), make('code', action, 'soft'));
    return item;
  }));
  const each = (values, of) => values.map(value => value === null ? null : of(value));
  const second = value => value / step;
  charts.bytes.update(step, each(history.get_bytes, second), each(history.put_bytes, second));
  charts.requests.update(step, each(history.gets, second), each(history.puts, second));
  charts.latency.update(step, history.get_micros, history.put_micros);
  charts.hits.update(step, history.hit_percent);
  charts.origin.update(step, each(history.origin_bytes, second));
  at('remote').hidden = !live.cache.length;
  table('cache', '', [
    ['Bucket', row => make('code', row.bucket)],
    ['Cached', row => size(row.cached_bytes)],
    ['Objects', row => row.cached_objects + (row.partial_objects ? `, ${row.partial_objects} partial` : '')],
    ['Read', row => size(row.hit_bytes + row.missed_bytes)],
    ['Hit rate', row => row.hit_rate === null ? '' : bar(row.hit_rate * 100, percent((row.hit_rate * 100).toFixed(1)), 'get')],
    ['From origin', row => `${size(row.origin_bytes)}, ${row.origin_requests} requests`],
    ['Evicted', row => row.evicted_bytes ? `${row.evicted_objects} (${size(row.evicted_bytes)})` : ''],
  ], live.cache);
  at('write-back').hidden = !live.write_back.length;
  table('pending', '', [
    ['Rule', row => make('code', `${row.bucket}/${row.prefix}`)],
    ['Pending', row => row.pending ? bar(100 * row.pending.bytes / (row.max_pending || 1), `${size(row.pending.bytes)} of ${size(row.max_pending)}`, 'put') : 'unknown'],
    ['Changes', row => row.pending ? `${row.pending.changes} of ${row.max_pending_changes}` : ''],
    ['Oldest', row => row.pending?.changes ? age(row.pending.oldest_seconds) : ''],
    ['State', row => row.pending?.stuck ? (row.pending.stuck.lasting ? 'blocked' : 'tries again') : row.ending ? 'ending' : ''],
  ], live.write_back);
  table('nodes', 'No nodes.', [
    ['Host', node => node.host],
    ['Node', node => make('code', node.id)],
    ['Role', node => node.role + (node.leads ? ', leads' : '')],
    ['State', node => word(node.state)],
    ['Address', node => node.address],
    ['Up', node => node.uptime_seconds ? age(node.uptime_seconds) : ''],
    ['Memory', node => node.memory_bytes ? size(node.memory_bytes) : ''],
    ['Reads', node => node.role === 'target' ? rate(node.gets_per_second) + ', ' + speed(node.get_bytes_per_second) : ''],
    ['Writes', node => node.role === 'target' ? rate(node.puts_per_second) + ', ' + speed(node.put_bytes_per_second) : ''],
  ], live.nodes);
  table('disks', 'No disks.', [
    ['Disk', disk => make('code', disk.path)],
    ['Host', disk => disk.host],
    ['Node', disk => make('code', disk.node)],
    ['State', disk => word(disk.state)],
    ['Space', disk => disk.total_bytes ? bar(disk.used_percent, `${disk.used_percent} % of ${size(disk.total_bytes)}`, KINDS[disk.state] ?? 'warn') : ''],
    ['Busy', disk => disk.devices.length ? bar(disk.busy_percent, disk.busy_percent + ' %', disk.busy_percent > 90 ? 'warn' : 'good') : ''],
    ['Reads', disk => disk.devices.length ? speed(disk.read_bytes_per_second) : ''],
    ['Writes', disk => disk.devices.length ? speed(disk.written_bytes_per_second) : ''],
  ], live.disks);
  table('jobs', 'No job has run lately.', [
    ['Job', job => make('code', job.id)],
    ['Kind', job => job.kind],
    ['Buckets', job => job.buckets],
    ['State', job => word(job.state)],
    ['Objects', job => job.objects ? `${job.objects} (${size(job.bytes)})` : ''],
    ['Started', job => clock(job.started)],
    ['Ended', job => clock(job.ended)],
  ], live.jobs);
};

const browses = () => /^#[/=]/.test(location.hash);
// Whether the caller has got the state of the cluster.
let hasState = false;
const refresh = async () => {
  if (document.hidden) return;
  const [asker, isLink] = [caller, !caller && location.search.includes('X-Amz-')];
  const tell = (text, kind) => Object.assign(at('state'), { textContent: text, className: kind });
  try {
    const late = new Promise((_, fail) => setTimeout(fail, 10000, new Error('it is silent')));
    const url = isLink ? location.href : urlOf('GET', location.pathname);
    const live = await (await Promise.race([fetched(url, 'GET', { Accept: 'application/json' }), late])).json();
    if (asker !== caller) return;
    showState(live);
    hasState = true;
    // The link of `weir top` opens the state alone, so browsing needs a login.
    at('login').hidden = !isLink || !browses();
  } catch (error) {
    if (asker !== caller) return;
    if (error.status !== 401 && error.status !== 403) return tell('no answer from this node (' + error.message + ')', 'bad');
    [hasState, at('login').hidden, at('cluster').textContent] = [false, Boolean(caller), ''];
    if (isLink) tell('the link has expired: log in, or open a new one', 'bad');
    else tell(caller && error.status === 401 ? error.message : caller ? 'you may not see the state of the cluster' : '', 'soft');
  }
  at('cluster-view').hidden = !hasState || browses();
};
