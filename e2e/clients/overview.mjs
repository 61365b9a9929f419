// Reads the Overview of an invented home: a NAS that stays on, and two PCs that come and go.
import assert from 'node:assert/strict'
import { expect, launch } from './browser.mjs'
import { checkLooks, watch } from './checks.mjs'

const { LINK: link } = process.env
const browser = await launch()
const page = await browser.newPage()
const problems = []
const midnight = Date.parse('2026-01-02T00:00:00Z')

const holders = { small: ['nas', 'pc'], coder: ['pc'], vision: ['pc'], large: ['tower'] }
const away = { condition: 'dead', intermittent: true }
const asleep = { ...away, asleep: true, sleep: {} }
const shutDown = { condition: 'dead', leaving: true }
const unplugged = { condition: 'dead' }

/** @type {import('playwright-core').WebSocketRoute} */
let socket
/** @type {() => void} */
let onConnected
const nextConnection = () => new Promise((resolve) => { onConnected = resolve })

/** @type {(type: string, data: unknown, second?: number) => void} */
const send = (type, data, second = 0) => socket.send(JSON.stringify({ type, data, time: new Date(midnight + 1000 * second) }))

/** @type {(name: string, more?: object) => object} */
const node = (name, more) => ({
  id: name, name, condition: 'alive', state: 'active', last_seen: '2026-01-01T22:00:00Z',
  engine: { kind: 'ollama', condition: 'ready' }, memory: { total: 2 ** 35, free: 2 ** 34 }, ...more,
})

/** Returns what the node would report about a replica. @type {(n: object) => string | undefined} */
function outageOf(n) {
  if (n.asleep) return undefined
  if (n.condition === 'dead') return n.intermittent || n.leaving ? 'away' : 'offline'
  return n.engine.condition === 'down' ? 'engine_offline' : undefined
}

/** @type {(home: {nas?: object, pc?: object, tower?: object, quorum?: boolean, models?: object, faults?: object[]}) => void} */
function sendHome({ quorum = true, models = holders, faults = [], ...changes }) {
  const nodes = ['nas', 'pc', 'tower'].map((name) => node(name, changes[name]))
  const replica = (n) => ({ node: n.name, size: 2e9, condition: n.condition, asleep: n.asleep, outage: outageOf(n) })
  const model = ([name, on]) => {
    const replicas = nodes.filter((n) => on.includes(n.name)).map(replica)
    return { name, replicas, available: replicas.some((r) => !r.outage), only_copy: on.length === 1 }
  }

  send('nodes', { self: 'nas', quorum, nodes })
  send('models', Object.entries(models).map(model))
  send('faults', faults)
}

/** @type {(selector: string, text: string | RegExp) => Promise<void>} */
async function shows(selector, text) {
  await page.locator(selector, { hasText: text }).first().waitFor().catch(async () => {
    assert.fail(`got this page, want ${text} in ${selector}:\n${await page.locator('main').innerText()}`)
  })
}

/** Waits until the page has the nodes, and has it draw itself at once. */
const drawWithNodes = () => page.evaluate(async () => {
  const { now } = await import('./feed.js')
  while (!now.nodes) await new Promise(requestAnimationFrame)
  dispatchEvent(new Event('hashchange'))
})

async function modelsThatAreNotKnownYet() {
  send('nodes', { self: 'nas', quorum: true, nodes: [node('nas')] })
  await drawWithNodes()
  await expect(page.locator('main')).not.toHaveText(/no models/, { useInnerText: true })

  send('models', [])
  await shows('h1', 'nas is ready. It has no models yet.')

  send('nodes', { self: 'nas', quorum: true, nodes: [node('nas', { engine: { kind: 'ollama', condition: 'starting' } })] })
  await shows('h1', 'The engine of nas is starting.')
}

async function calmNights() {
  const voter = { ...away, role: 'voter' }
  for (const [home, verdict, advice] of [
    [{ pc: asleep, tower: asleep }, 'pc and tower are asleep.', 'small, coder, vision and large are available.'],
    [{ pc: { ...away, condition: 'suspect' } }, 'pc is away.', 'are available.'],
    [{ tower: shutDown }, 'tower is away.', 'large is unavailable, because tower is away.'],
    [{ pc: voter, tower: voter, quorum: false }, 'pc and tower are away.', 'Configuration changes must wait'],
    [{ pc: away, tower: away, models: { large: ['pc', 'tower'] } }, 'No model is available now.',
      /^\s*large is unavailable, because pc and tower are away\.$/],
    [{ pc: away, tower: shutDown }, 'The cluster is healthy. pc and tower are away.',
      'coder and vision are unavailable, because pc is away. large is unavailable, because tower is away.'],
  ]) {
    sendHome(home)
    await shows('.verdict.rest', verdict)
    await shows('.advice', advice)
    await expect(page.locator('.look:visible, .down:visible'), `got red or amber beside "${verdict}", want neither`).toHaveCount(0)
  }

  await shows('.available', 'small is available.')
  await checkLooks(page, 'overview-night', 'main')
}

async function modelsAtNight() {
  await page.getByRole('link', { name: 'Models', exact: true }).click()
  sendHome({ pc: unplugged })
  await shows('.shortage', 'pc is offline')

  sendHome({ pc: away })
  await shows('th', 'pcaway')
  await expect(page.locator('.shortage'), 'got a warning about replicas on a node that is away, want none').toHaveCount(0)
  await checkLooks(page, 'models-night', 'main')
  await page.getByRole('link', { name: 'Overview', exact: true }).click()
}

async function faultsAtNight() {
  const since = '2026-01-01T23:00:00Z'
  const fullDisk = { severity: 'warning', what: 'The disk is full', machines: [{ id: 'nas' }], timeline: [], since, noticed: since }
  for (const [home, kind, verdict] of [
    [{ pc: away, tower: unplugged }, 'down', 'nas cannot reach the other nodes.'],
    [{ pc: asleep, tower: unplugged }, 'down', '1 of 3 nodes is online. tower stopped responding'],
    [{ pc: away, tower: { ...unplugged, cause: 'closed' } }, 'down', '1 of 3 nodes is online. tower stopped responding'],
    [{ pc: away, tower: { condition: 'suspect' } }, 'look', 'tower is not responding.'],
    [{ pc: away, tower: away, faults: [fullDisk] }, 'look', 'The disk is full.'],
    [{ pc: away, tower: away, nas: { engine: { condition: 'down' } } }, 'look', 'Some models are unavailable now.'],
    [{ pc: away, quorum: false }, 'look', 'The cluster has no quorum.'],
  ]) {
    sendHome(home)
    await shows('.verdict.' + kind, verdict)
  }
}

async function faultsThatBeginAndEnd() {
  const since = '2026-01-01T23:00:00Z'
  const fault = { what: 'pc stopped responding', machines: [{ id: 'pc' }], timeline: [], since, noticed: since }
  sendHome({ faults: [{ ...fault, severity: 'critical', clearing: true }] })
  await shows('.verdict.fine', 'The cluster is healthy.')

  await page.evaluate(() => { location.hash = '#/faults' })
  sendHome({ pc: { engine: { condition: 'down' } }, faults: [{ ...fault, severity: 'notice' }] })
  await shows('main', 'Some models are unavailable now. The timeline')
  await page.getByRole('link', { name: 'Overview', exact: true }).click()
}

/** A browser that has stalled gets all its messages at once. */
async function speedAfterAStall() {
  const progress = (caller, pieces, second) =>
    send('requests', { requests: [{ id: 'r', caller, model: 'small', node: 'nas', state: 'running', pieces }] }, second)

  for (let second = 0; second < 5; second++) progress('before', 40 * second, second)
  await shows('.now tr', /^before.*nas40 tok/)

  // A new connection may begin with a list that the node has kept for a minute.
  const connected = nextConnection()
  await socket.close()
  await connected
  progress('stale', 200, 65)
  progress('fresh', 2640, 66)
  progress('after', 2680, 67)
  await shows('.now tr', /^after.*nas40 tok/)
}

try {
  watch(page, problems)
  await page.route('**/api/v1/doctor', (route) => route.fulfill({ json: { findings: [] } }))
  await page.routeWebSocket(/\/api\/v1\/ws/, (opened) => {
    socket = opened
    onConnected()
  })

  // With a fixed time, the page waits for the next message however long that takes.
  await page.clock.setFixedTime(midnight)
  const connected = nextConnection()
  await page.goto(link)
  await connected

  const steps = [modelsThatAreNotKnownYet, calmNights, modelsAtNight, faultsAtNight, faultsThatBeginAndEnd, speedAfterAStall]
  for (const step of steps) await step()
  assert.deepEqual(problems, [])
} finally {
  await browser.close()
}
