// Keeps the page live. The server renders; this puts what it renders in place, and shows what moves.
'use strict';
(() => {
  const $ = id => document.getElementById(id);
  const live = $('live'), said = $('said'), box = $('find').elements.q;
  const calm = matchMedia('(prefers-reduced-motion: reduce)');
  const silence = 11e3; // ms without a word after which the page is not live: two beats and a bit
  const name = document.title;

  // fit makes an element like a fresh one. What is the same stays the same element, and keeps focus,
  // selection and what moves.
  function fit(old, fresh) {
    for (const a of [...old.attributes]) if (!fresh.hasAttribute(a.name)) old.removeAttribute(a.name);
    for (const a of fresh.attributes) if (old.getAttribute(a.name) !== a.value) old.setAttribute(a.name, a.value);
    const key = node => node.dataset && node.dataset.key;
    const wanted = new Set([...fresh.children].map(key));
    const kept = new Map();
    for (const c of [...old.children]) {
      if (key(c) === undefined) continue;
      if (wanted.has(key(c))) kept.set(key(c), c); else c.remove();
    }
    let at = old.firstChild;
    for (const want of [...fresh.childNodes]) {
      const k = key(want);
      const have = k !== undefined ? kept.get(k) : at && key(at) === undefined ? at : null;
      if (!have || have.nodeName !== want.nodeName) { old.insertBefore(want, at); continue; }
      if (have === at) at = at.nextSibling; else old.insertBefore(have, at);
      if (have.nodeType === Node.ELEMENT_NODE) fit(have, want);
      else if (have.data !== want.data) have.data = want.data;
    }
    while (at) { const next = at.nextSibling; at.remove(); at = next; }
  }

  function put(id, html) {
    const t = document.createElement('template');
    t.innerHTML = html;
    fit($(id), t.content.firstElementChild);
  }

  // places says where each store and node is on the screen.
  function places() {
    const stores = new Map(), nodes = new Map();
    let newest = 0;
    for (const n of document.querySelectorAll('[data-node]')) {
      nodes.set(n.dataset.node, n.getBoundingClientRect());
      for (const s of n.querySelectorAll('[data-store]')) {
        stores.set(s.dataset.store, {on: n.dataset.node, rect: s.getBoundingClientRect()});
        newest = Math.max(newest, s.dataset.ms);
      }
    }
    return {stores, nodes, newest, top: $('map').getBoundingClientRect().top};
  }

  // fly shows which stores have come to another node, and from where.
  function fly(before) {
    const down = $('map').getBoundingClientRect().top - before.top; // what stands above it has grown
    for (const n of document.querySelectorAll('[data-node]')) for (const s of n.querySelectorAll('[data-store]')) {
      const was = before.stores.get(s.dataset.store);
      const isNew = was ? was.on !== n.dataset.node : s.dataset.ms > before.newest && s.dataset.from;
      if (!isNew) continue;
      const from = was ? was.rect : before.nodes.get(s.dataset.from), to = s.getBoundingClientRect();
      s.animate({backgroundColor: ['var(--accent)', 'var(--accent)', 'var(--cell)'], color: ['var(--paper)', 'var(--paper)', 'var(--ink)']},
        {duration: 5000, easing: calm.matches ? 'steps(1, end)' : 'ease-in'});
      if (from && !calm.matches) s.animate([
        {transform: `translate(${from.left - to.left}px, ${from.top + down - to.top}px)`, zIndex: 1},
        {transform: 'none', zIndex: 1}], {duration: 700, easing: 'cubic-bezier(.3, 0, .2, 1)'});
    }
  }

  // ages says how long ago things were, by the server's clock.
  let ahead = 0; // of this clock
  function ages() {
    for (const e of document.querySelectorAll('.age')) {
      const s = Math.max(0, (Date.now() - ahead - e.dataset.ms) / 1000);
      const text = s < 60 ? 'just now' : s < 3600 ? `${Math.floor(s / 60)} min ago` : s < 172800 ? `${Math.floor(s / 3600)} h ago` : `${Math.floor(s / 86400)} days ago`;
      if (e.textContent !== text) e.textContent = text;
    }
  }

  // say tells those who listen how things are, once they have been so for a while.
  let saying, toSay;
  function say() {
    const sign = $('state').dataset.sign, lost = live.className === 'lost';
    document.title = (lost ? '? ' : sign ? '● ' : '') + name;
    const colour = lost || document.hidden ? '888' : sign ? 'c8372d' : '23854f';
    $('icon').href = $('icon').href.replace(/%23\w+/, '%23' + colour);
    const text = (lost ? 'This page is not live. ' : '') + (sign || 'All is well.');
    if (text === toSay) return;
    if (toSay !== undefined) {
      clearTimeout(saying);
      saying = setTimeout(() => { said.textContent = text; }, 3000);
    }
    toSay = text;
  }

  function show(parts) {
    const before = places(), focus = document.activeElement.closest('[data-store]');
    for (const p of parts) put(p.id, p.html);
    if (focus && !focus.isConnected) { // its store has moved
      const now = document.querySelector(`[data-store="${CSS.escape(focus.dataset.store)}"] a`);
      if (now) now.focus({preventScroll: true});
    }
    fly(before);
    ages();
    say();
    if (box.value && parts.some(p => p.id === 'map')) findSoon();
  }

  // Live: the browser connects again by itself, unless it has given up or does not notice.
  let source, after = document.body.dataset.event, heard = Date.now(), tried = 0;
  function connect() {
    if (source) source.close();
    tried = Date.now();
    source = new EventSource('events?after=' + encodeURIComponent(after));
    source.addEventListener('beat', e => {
      const beat = JSON.parse(e.data);
      ahead = Date.now() - beat.now;
      if (beat.build !== document.body.dataset.build && performance.now() > 60e3) location.reload(); // the node was upgraded
      hear();
    });
    source.addEventListener('parts', e => { hear(); after = e.lastEventId; show(JSON.parse(e.data)); });
    source.onerror = lose;
  }
  function hear() {
    heard = Date.now();
    if (live.className === 'on') return;
    live.className = 'on';
    live.textContent = 'Live';
    say();
  }
  function lose() {
    if (live.className === 'lost' || document.hidden) return;
    live.className = 'lost';
    live.textContent = `Not live since ${new Date(heard - ahead).toISOString().slice(11, 19)} UTC: the node does not answer. Trying again. The pages of other nodes show the same cluster.`;
    say();
  }
  setInterval(() => {
    ages();
    if (document.hidden) return;
    const silent = Date.now() - heard > silence;
    if (silent) lose();
    if ((silent || source.readyState === EventSource.CLOSED) && Date.now() - tried > 3000) connect();
  }, 1000);
  // A browser keeps few connections to one server, for all its tabs.
  document.addEventListener('visibilitychange', () => {
    if (document.hidden) source.close(); else { heard = Date.now(); connect(); }
    say();
  });

  let asked = 0, finding;
  async function find() {
    const n = ++asked, q = encodeURIComponent(box.value.trim());
    try {
      const res = await fetch('found?q=' + q);
      const html = await res.text();
      if (res.ok && n === asked) { put('found', html); ages(); }
    } catch { /* the page says that it is not live */ }
  }
  function findSoon() { if (!finding) finding = setTimeout(() => { finding = 0; find(); }, 200); }
  function remember() { history.replaceState(null, '', box.value.trim() ? '?q=' + encodeURIComponent(box.value.trim()) : location.pathname); }
  box.addEventListener('input', () => { findSoon(); remember(); });
  $('find').addEventListener('submit', e => { e.preventDefault(); find(); remember(); });
  $('stores').addEventListener('click', e => {
    const a = e.target.closest('[data-store] a');
    if (!a || e.ctrlKey || e.metaKey || e.shiftKey) return;
    e.preventDefault();
    box.value = a.textContent;
    remember();
    find();
    $('stores').scrollIntoView({behavior: calm.matches ? 'auto' : 'smooth'});
  });

  ages();
  say();
  connect();
})();
