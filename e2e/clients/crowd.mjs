// Shows the page a cluster that does not exist: a hundred machines whose figures change all the time, names that mean harm, and a session that ends.
import assert from 'node:assert/strict'
import { expect, launch } from './browser.mjs'
import { hideDoctorsFindings, keepUpdating } from './checks.mjs'

const { LINK: link, QUIET: quiet } = process.env // quiet: nothing else runs on the machine
const evil = '<img src=x onerror="document.title=1">' + 'x'.repeat(200)
const browser = await launch()

// The first machine has two cards, and a model that lies partly on them.
const GiB = 2 ** 30
const card = { maker: 'NVIDIA', name: 'RTX 4090', memory: { total: 24 * GiB, free: 4 * GiB }, use: 'used', busy: 40, heat: 60 }
const hardware = { accelerators: [card, { ...card, name: evil, why: evil }], room: { all: { total: 80e9 }, fast: { total: 48 * GiB } }, loaded: [{ name: 'model-0:latest', size: 10 * GiB, vram: 0.35 * GiB, fit: 'spilled' }] }
// The nodes are not exposed on the network. Otherwise the web UI would try to fail over to each of them before it reconnects.
const machine = (i, step) => ({ id: `n${i}`, name: i === 3 ? evil : `machine-${i}`, condition: i % 17 === 5 ? 'dead' : 'alive', state: 'active', version: '1', api_addr: `127.0.0.1:${11435 + i}`, last_seen: '2026-01-01T00:00:00Z',
  engine: { kind: 'ollama', version: '0.40', condition: 'ready' }, loaded: [{ name: `model-${i % 9}:latest`, vram: 8e9 }, { name: i === 4 ? evil : 'small', vram: 1e9 }], memory: { total: 32e9, free: 1e9 + step }, disk_free: 1e11, disk_reserve: 0, slots: { busy: step % 4, total: 4 }, ...(i === 0 && hardware) })
const status = (count, step) => ({ self: 'n0', cluster_id: 'c', leader: 'machine-0', quorum: true, nodes: Array.from({ length: count }, (_, i) => machine(i, step)), pending: [] })
const requests = (count, step) => ({ missing: [], requests: Array.from({ length: count }, (_, i) => ({ id: `r${i}`, caller: i === 2 ? evil : `10.1.1.${i} app/1`, model: i === 1 ? evil : `model-${i % 9}`, asked: 'machine-0', state: 'running', node: `machine-${i}`, pieces: step * 20, since: new Date().toISOString(), why: evil, priority: 'normal' })) })
const models = Array.from({ length: 60 }, (_, i) => ({ name: i === 0 ? evil : `model-${i}:latest`, replicas: Array.from({ length: 3 }, (_, j) => ({ node: `machine-${(i + j) % 100}`, condition: 'alive', size: 4e9 })), wanted: null, reranker: i === 2 }))

const faults = Array.from({ length: 100 }, (_, i) => ({ id: `f${i}`, class: 'slow', severity: ['critical', 'warning', 'notice', evil][i % 4], machines: [{ id: `n${i}`, name: evil }], models: [evil], what: evil, cause: evil, cluster: evil, person: `type \`${evil}\``,
  since: '2026-01-01T00:00:00Z', noticed: '2026-01-01T00:00:02Z', ended: i < 50 ? null : '2026-01-01T01:00:00Z', timeline: [{ at: '2026-01-01T00:00:00Z', text: evil }] }))
const predictions = { scored: 20, came_true: 17, predictions: Array.from({ length: 20 }, (_, i) => ({ machine: { id: `n${i}`, name: evil }, class: 'slow', what: evil, evidence: evil, cluster: evil, person: evil,
  since: '2026-01-01T00:00:00Z', latest: '2026-01-02T00:00:00Z', ...(i % 2 && { earliest: '2026-01-01T01:00:00Z', likely: '2026-01-01T02:00:00Z' }) })) }

/** Runs in the page. @returns {string[]} */
function flawsOnAPhone() {
  const shown = (/** @type {string} */ selector) => [...document.querySelectorAll(selector)].filter((e) => e.checkVisibility())
  const labels = shown('#nav > *').map((e) => {
    const text = new Range()
    text.selectNode([...e.childNodes].find((node) => node.nodeType === Node.TEXT_NODE))
    return { name: e.textContent, box: text.getBoundingClientRect() }
  })
  return [
    ...labels.slice(1).filter((label, i) => label.box.left - labels[i].box.right < 12).map((label) => 'too close: ' + label.name),
    ...shown('.top *, .list button').filter((e) => e.getBoundingClientRect().right > innerWidth).map((e) => 'cut off: ' + e.textContent),
    ...shown('input, select, textarea').filter((e) => parseFloat(getComputedStyle(e).fontSize) < 16).map((e) => 'iPhones zoom: ' + e.tagName),
  ]
}

/** Opens a view, and waits until its code has loaded and it is drawn. @param {import('playwright-core').Page} page @param {string} view */
async function show(page, view) {
  await page.evaluate((view) => { location.hash = '#/' + view }, view)
  await page.locator(`main.v-${view.split('/')[0] || 'overview'}`).waitFor()
  await page.waitForFunction(() => document.querySelector('main > :not(h1)'))
}

try {
  const context = await browser.newContext({ viewport: { width: 1440, height: 900 } }), page = await context.newPage(), problems = []
  page.on('pageerror', (error) => problems.push(error.stack))
  page.on('dialog', () => problems.push('a dialog'))
  // The page connects again whenever messages are late, as on a busy machine. Each connection must get the current state.
  let count = 100, socket, more, invent = status, active = faults, signedOut = false
  let queue = null
  await page.routeWebSocket(/\/api\/v1\/ws/, (ws) => {
    if (signedOut) return ws.close()
    socket = ws
    let step = 0
    const send = (type, data) => ws.send(JSON.stringify({ type, time: new Date().toISOString(), data }))
    send('models', models)
    send('faults', active)
    send('predictions', predictions)
    more = () => { step++; send('nodes', invent(count, step)); send('requests', queue ?? requests(count, step)) }
    more()
    keepUpdating(page, ws, 500, more)
  })
  const listed = ['model-1:latest', 'model-2:latest'].map((name) => ({ name, capabilities: ['completion'] }))
  await page.route('**/api/tags', (route) => route.fulfill({ json: { models: listed } }))
  await hideDoctorsFindings(page)
  await page.goto(link)
  await page.locator('.machine').nth(99).waitFor()

  // Smooth: no frame takes long while a hundred machines change twice a second. Only an idle machine can measure that.
  for (const view of ['', 'nodes', 'models', 'requests', 'faults']) {
    await show(page, view)
    await expect(page.locator('img[src=x]'), 'a name became a part of the page').toHaveCount(0)
    if (!quiet) continue
    await page.waitForTimeout(500)
    const frames = await page.evaluate(() => new Promise((resolve) => {
      const took = []
      let last = performance.now()
      const next = (now) => { took.push(now - last); last = now; if (took.length < 60) requestAnimationFrame(next); else resolve(took.sort((a, b) => a - b)) }
      requestAnimationFrame(next)
    }))
    console.log(`${view || 'overview'}: of 60 frames the middle one took ${Math.round(frames[30])} ms, the one at 95 % ${Math.round(frames[57])} ms, the longest ${Math.round(frames[59])} ms`)
    // eslint-disable-next-line ollamamax/no-single-read -- a measurement of make figures
    assert(frames[30] < 50, `${view} is not smooth`)
  }

  // A machine's cards.
  await page.evaluate(() => { location.hash = '#/nodes/machine-0' })
  await expect(page.locator('.gpus p').first()).toHaveText(/RTX 4090\s+In use, 20 of 24 GiB, 40 % utilization, 60 °C/, { useInnerText: true })
  await page.locator('.about div', { hasText: 'Memory for models' }).getByText('75 GiB').waitFor()
  await expect(page.locator('img[src=x]'), 'a name became a part of the page').toHaveCount(0)
  await page.evaluate(() => { location.hash = '#/' })
  await page.locator('.model[title*="10 GiB (3 % on the GPU)"]').first().waitFor()

  // Few machines, or one; names of 200 letters stay inside, also on a phone.
  for (count of [40, 1]) {
    more()
    await show(page, '')
    await expect(page.locator('.machine:not(.join)')).toHaveCount(count)
    for (const width of [1440, 390]) {
      await page.setViewportSize({ width, height: 900 })
      for (const view of ['', 'nodes', 'models', 'requests', 'faults', 'nodes/machine-0', 'chat']) {
        await show(page, view)
        const wide = () => page.evaluate(() => document.scrollingElement.scrollWidth <= innerWidth ? '' : [...document.querySelectorAll('main *')].filter((e) => e.getBoundingClientRect().right > innerWidth + 1 && !e.closest('.scroll, .room')).slice(0, 3).map((e) => `${e.tagName}.${e.className}`).join())
        await expect.poll(wide, `${view} with ${count} machines at ${width}`).toBe('')
      }
    }
  }

  // A reranker is marked, and the chat does not offer it, although Ollama lists it like a chat model.
  await show(page, 'models')
  await page.locator('tr[data-key="model-2:latest"]').getByText('reranker', { exact: true }).waitFor()
  await expect(page.locator('main').getByText('reranker', { exact: true })).toHaveCount(1)
  await show(page, 'chat')
  const offered = page.locator('select[aria-label="Model"] option')
  await offered.filter({ hasText: 'model-1' }).waitFor({ state: 'attached' })
  await expect(offered.filter({ hasText: 'model-2' })).toHaveCount(0)

  // A long queue is counted, but only its beginning is drawn. Playwright relays the list at each update, so it is kept small.
  const queued = (place) => ({ ...requests(1, 0).requests[0], id: `q${place}`, state: 'waiting', node: '', place })
  queue = { missing: [], requests: Array.from({ length: 600 }, (_, i) => queued(i + 1)) }
  await show(page, 'requests')
  await page.waitForFunction(() => document.querySelector('main').textContent.includes('600 queued'))
  await page.getByText('The first 200 queued requests are shown.').waitFor()
  await expect.poll(() => page.locator('main .reqs').first().locator('tr').count(), 'how many rows are drawn').toBeLessThan(300)
  queue = null

  // A node stops responding before the cluster reports a fault. Another one has a tiny model loaded.
  const tiny = { loaded: [{ name: 'tiny:latest', size: 12e6, vram: 12e6 }] }
  invent = (_, step) => ({ ...status(0, step), nodes: [{ ...machine(0, step), ...tiny }, { ...machine(1, step), condition: 'suspect' }] })
  active = []
  await socket.close()
  for (const view of ['faults', '']) {
    await show(page, view)
    await page.getByText('machine-1 is not responding.').waitFor()
    await expect(page.locator('main')).not.toHaveText(/No active faults|is healthy/, { useInnerText: true })
  }
  await page.locator('.machine').getByText('12 MiB of 48 GiB VRAM').waitFor()

  // The persistent KV cache is advised only where it is worth it, and can work.
  const offs = [{ seconds: 900, costly: true, why: 'in a container' }, { seconds: 5 }, { seconds: 40, costly: true }, { seconds: 240, costly: true }]
  const withCaches = (offs) => (_, step) => ({ ...status(0, step), nodes: offs.map((off, i) => ({ ...machine(10 + i, step), os: 'linux', cache_off: off })), self: 'n10' })
  const advice = page.locator('.advice', { hasText: 'KV cache' })
  invent = withCaches(offs)
  await expect(advice).toHaveText(/off on machine-13, and processing prompts again has cost 4 min\. .* unencrypted .* sudo ollamamax cache on there/, { useInnerText: true })
  invent = withCaches(offs.slice(0, 2))
  await advice.waitFor({ state: 'detached' })

  // A small phone, and machines with the names that their systems gave them. One is off.
  const named = [{ name: 'MacBook-Pro-2' }, { name: 'DESKTOP-4F7K2QA', condition: 'dead' }, { name: 'ollamamax-0' }]
  invent = (_, step) => ({ ...status(0, step), nodes: named.map((own, i) => ({ ...machine(i, step), ...own })) })
  more()
  await page.setViewportSize({ width: 360, height: 740 })
  for (const [view, text] of [['nodes', 'Remove…'], ['models', 'Pull a model'], ['chat', 'Send']]) {
    await page.evaluate((view) => { location.hash = '#/' + view }, view)
    await page.getByRole('button', { name: text, exact: true }).waitFor()
    await expect.poll(() => page.evaluate(flawsOnAPhone), view).toEqual([])
  }

  // Safari reports the Enter that chooses a Chinese or Japanese word only by this code.
  await page.getByLabel('Message').fill('你好')
  const enter = (field) => field.dispatchEvent(new KeyboardEvent('keydown', { key: 'Enter', keyCode: 229, cancelable: true }))
  // eslint-disable-next-line ollamamax/no-single-read -- a key press, which must not be repeated
  assert(await page.getByLabel('Message').evaluate(enter), 'choosing a word sends the question')

  // The session ends while somebody types: what was typed stays, and the page says what to do.
  await page.getByLabel('Message').fill('half a question')
  await page.route('**/api/v1/**', (route) => route.fulfill({ status: 401, contentType: 'application/json', body: '{"error":{"code":"no_key","message":"the session has ended","hint":"sign in again"}}' }))
  signedOut = true
  await socket.close()
  await page.getByRole('heading', { name: 'Sign in' }).waitFor()
  await page.unrouteAll()
  await page.getByLabel('Your key').fill('omx_wrong')
  await page.getByRole('button', { name: 'Sign in' }).click()
  await page.getByText('This API key is not valid.').waitFor()
  assert.deepEqual(problems, [])
} finally {
  await browser.close()
}
