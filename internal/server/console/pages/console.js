// Copies commands, and keeps a page live by loading it again. All else works without it.
'use strict';
(() => {
  const body = document.body, live = document.getElementById('live'), pause = document.getElementById('pause');
  body.classList.add('scripted');

  const here = new URL(location);
  for (const name of ['note', 'ticket']) if (here.searchParams.has(name)) { // each is of use once
    here.searchParams.delete(name);
    history.replaceState(null, '', here);
  }

  document.addEventListener('click', async ({target}) => {
    if (!target.matches('[data-copy]')) return;
    const code = target.previousElementSibling;
    let copied = true;
    try {
      await navigator.clipboard.writeText(code.textContent);
    } catch { // without TLS there is no clipboard
      getSelection().selectAllChildren(code);
      copied = document.execCommand('copy');
    }
    target.textContent = copied ? 'Copied' : 'Selected';
    setTimeout(() => { target.textContent = 'Copy'; }, 1500);
  });

  document.addEventListener('keydown', e => {
    const box = document.querySelector('input[type=search]');
    if (e.key !== '/' || !box || e.ctrlKey || e.metaKey || e.target.matches('input')) return;
    e.preventDefault();
    box.focus();
    box.select();
  });

  const every = body.dataset.every * 1000;
  if (!every) return;
  let paused = sessionStorage.paused === 'yes', seen = body.dataset.seen, loaded = Date.now(), pointed = 0;

  function say(state, text) {
    live.className = state;
    if (live.textContent !== text) live.textContent = text;
  }
  function showPause() {
    pause.hidden = false;
    pause.textContent = paused ? 'Resume' : 'Pause';
    if (paused) say('', 'Paused'); else say('on', 'Live');
  }
  pause.addEventListener('click', () => {
    paused = !paused;
    sessionStorage.paused = paused ? 'yes' : '';
    showPause();
  });

  // Nothing moves under a pointer that aims, under the keyboard's focus, or under a selection.
  document.addEventListener('pointermove', () => { pointed = Date.now(); });
  function inUse(part) {
    const selection = getSelection();
    return part.querySelector(':focus-visible') || part.matches(':hover') && Date.now() - pointed < 2000 ||
      !selection.isCollapsed && selection.containsNode(part, true) || [...part.querySelectorAll('pre')].some(pre => pre.scrollTop);
  }

  // show puts the parts in place that have changed, and reports whether all could be.
  function show(page) {
    let all = true;
    for (const part of document.querySelectorAll('[data-live]')) {
      const fresh = page.getElementById(part.id);
      if (!fresh || fresh.isEqualNode(part)) continue;
      if (inUse(part)) { all = false; continue; }
      const known = new Set([...part.querySelectorAll('[data-key]')].map(row => row.dataset.key));
      part.replaceWith(fresh);
      const come = [...fresh.querySelectorAll('[data-key]')].filter(row => !known.has(row.dataset.key));
      if (come.length > 10 || matchMedia('(prefers-reduced-motion: reduce)').matches) continue;
      for (const row of come) row.animate({backgroundColor: ['color-mix(in srgb, var(--accent) 15%, transparent)', 'transparent']}, 1500);
    }
    return all;
  }

  async function load() {
    // While no event has come the node answers 204, and searches nothing.
    const headers = seen && Date.now() - loaded < 5 * every ? {'Quorate-Seen': seen} : {};
    const res = await fetch(here, {headers, signal: AbortSignal.timeout(20e3)});
    if ([401, 403, 404].includes(res.status)) return location.reload(); // the page says why
    if (!res.ok) throw new Error(res.statusText);
    const text = await res.text();
    if (paused) return;
    if (text) {
      const page = new DOMParser().parseFromString(text, 'text/html');
      loaded = Date.now();
      seen = '';
      if (!show(page)) return say('', 'Held while you read');
      seen = page.body.dataset.seen;
    }
    say('on', 'Live');
  }

  async function turn() {
    if (!paused && !document.hidden) {
      await load().catch(() => say('lost', `Not live since ${new Date(loaded).toISOString().slice(11, 19)} UTC. Trying again.`));
    }
    setTimeout(turn, every);
  }
  showPause();
  setTimeout(turn, every);
})();
