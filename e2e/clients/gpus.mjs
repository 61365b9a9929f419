// Reads the Overview and the list of nodes in a real browser: first of a real cluster, and then of invented machines.
import assert from 'node:assert/strict'
import { assertAbsent, eventually, expect, launch } from './browser.mjs'
import { checkLooks, keepUpdating, watch } from './checks.mjs'

const { PC: pc, MARKUP: markup } = process.env
const keys = JSON.parse(process.env.KEYS)
const GiB = 2 ** 30
const browser = await launch('--host-resolver-rules=MAP *.invalid ~NOTFOUND')
const problems = []
/** @type {import('playwright-core').Page} */
let page
let doctorCalls = 0

/** Opens the Overview in a new session. @type {(key: string, prepare?: () => Promise<void>) => Promise<void>} */
async function open(key, prepare) {
  await page?.close()
  page = await browser.newPage({ viewport: { width: 1280, height: 900 } })
  watch(page, problems)
  doctorCalls = 0
  page.on('request', (request) => request.url().includes('/api/v1/doctor') && doctorCalls++)
  await prepare?.()
  await page.clock.install()
  await page.goto(pc + '/ui/#/faults')
  await page.locator('.lanes').waitFor()
  await page.evaluate(async (key) => (await import('./feed.js')).signIn(key), key) // the node's own machine gets no form for that
  await page.goto('about:blank')
  await page.goto(pc + '/ui/')
  await page.locator('.shelf').waitFor()
}

/** Waits until an element has a text. @type {(selector: string, text: string | RegExp) => Promise<void>} */
async function shows(selector, text) {
  await page.locator(selector, { hasText: text }).first().waitFor().catch(async () => {
    assert.fail(`${selector} lacks ${text}:\n${await page.locator('main').innerText()}`)
  })
}

/** @type {(view: string) => Promise<void>} */
const go = (view) => page.evaluate((view) => { location.hash = '#/' + view }, view)

/** @type {(name: string) => Promise<void>} */
const check = (name) => checkLooks(page, 'gpus-' + name, '.scroll:has(.nodes)', { wide: 1280 })

async function realCluster() {
  let findings
  await open(keys.operator, async () => { findings = page.waitForResponse('**/api/v1/doctor') })
  await shows('h1', 'coder runs partly on the CPU on pc.')
  await shows('.spills li', /46 % of coder runs on the CPU on pc\. 9(\.\d)? GiB of the 16 GiB of VRAM is in other use.*Close that program/)
  await shows('.machine', /pcModel on CPUNVIDIA GeForce RTX 4080.*15 of 16 GiB VRAM.*4\.\d of 32 GiB RAM/)
  await shows('.machine', /tower.*2 × NVIDIA GeForce RTX 3090.*0 of 48 GiB VRAM.*3 of 64 GiB RAM/)
  const block = page.locator('.model[title^="coder, 11 GiB (54 % on the GPU)"]').first()
  await eventually(async () => {
    const share = await block.evaluate((e) => e.offsetWidth / e.parentNode.offsetWidth)
    assert(Math.abs(share - 5.75 / 16) < 0.02, `the model has ${share} of its bar`)
  })

  await (await findings).finished()
  await expect(page.locator('.findings li')).toHaveText([/^pc: Ollama 0\.33\.0 .* Update it to 0\.41 or later\.$/])
  await expect(page.locator('.findings li')).toBeVisible()
  await check('overview')
  await assertAbsent(page.getByText(/warnings? from ollamamax doctor/), 'the Overview has a needless warning')

  await go('nodes')
  await shows('.head', 'No node is exposed on the network')
  await shows('.nodes tr', new RegExp(`${new URL(pc).host} \\(not exposed\\)NVIDIA GeForce RTX 408015 of 16 GiB4\\.\\d of 32 GiB`))
  await shows('.nodes tr', /tower.*2 × NVIDIA GeForce RTX 3090.*OllamaMax \S+.*ollama \d/i)
  await check('nodes')
  await go('nodes/pc')
  await shows('.node-pool', /RTX 4080In use, 0 % utilization, 40 °C.*15 of 16 GiB VRAM/)
}

/** Lets a minute pass for the page, and waits until it has drawn itself again. */
async function aMinuteLater() {
  await page.clock.setSystemTime(await page.evaluate(() => Date.now() + 60_000))
  await page.waitForTimeout(2500)
}

async function whoAsksTheDoctor() {
  const before = doctorCalls
  await aMinuteLater()
  assert.equal(doctorCalls, before, 'another view than the Overview asks')
  const asked = page.waitForRequest('**/api/v1/doctor')
  await go('')
  await asked

  await open(keys.user)
  await shows('.spills', '46 % of coder')
  assert.equal(doctorCalls, 0, 'a user asks')

  await open(keys.restricted)
  await shows('.machine', /pc.*15 of 16 GiB VRAM/)
  await assertAbsent(page.locator('main').getByText(/No GPU/).filter({ visible: true }), 'a restricted key is told that there is no GPU')
  if (doctorCalls === 0) await page.waitForRequest('**/api/v1/doctor') // an Overview whose data is late does not ask yet
  await aMinuteLater()
  assert.equal(doctorCalls, 1, 'it asks again after a refusal')
}

/** @type {(total: number, free?: number) => {total: number, free: number}} */
const memory = (total, free = total) => ({ total: total * GiB, free: free * GiB })
/** @type {(name: string, size: number, vram: number) => object} */
const model = (name, size, vram) => ({ name, size: size * GiB, vram: vram * GiB, context_length: 8192, fit: vram < size ? 'spilled' : 'fitted' })
/** @type {(name: string, vram: object, more?: object) => object} */
const gpu = (name, vram, more) => ({ maker: 'NVIDIA', name, memory: vram, use: 'used', ...more })
const ollama = { kind: 'ollama', version: '0.40.4', condition: 'ready' }
/** @type {(name: string, more: object) => object} */
const node = (name, more) => ({
  id: name, name, condition: 'alive', state: 'active', version: '0.6.0', api_addr: '127.0.0.1:1', engine: ollama, memory: memory(32), ...more,
})
/** A node with 32 GiB of RAM and one GPU of 16 GiB. @type {(free: number, ...loaded: object[]) => object} */
const desktop = (free, ...loaded) =>
  node('pc', { accelerators: [gpu('RTX 4080', memory(16, free))], room: { all: memory(48, 32 + free), fast: memory(16, free) }, loaded })

const machines = [
  node('nas', { room: { all: memory(32), fast: memory(0) }, loaded: [{ ...model('small', 2, 0), fit: undefined }], api_addr: '127.0.0.1:2' }),
  node('mac', {
    accelerators: [gpu('Apple M4 Max', memory(48, 20), { unified: true })], memory: memory(64, 36),
    room: { all: memory(64, 36), fast: memory(48, 20) }, loaded: [model('large', 20, 20)],
  }),
  node('mixed', {
    accelerators: [gpu('RTX 4090', memory(24)), gpu(markup, memory(8)), gpu('Radeon Graphics', memory(0.5), { use: 'unused' })],
    room: { all: memory(64), fast: memory(32) }, other_engines: [{ engine: { name: 'vllm' }, loaded: [model('added', 6, 0)] }],
  }),
  node('unsized', { accelerators: [gpu('', memory(0))], room: { all: memory(0), fast: memory(0) }, loaded: [model('small', 2, 2)] }),
  node('idle', { accelerators: [gpu('RX 580', memory(8), { use: 'unused' })], room: { all: memory(40), fast: memory(0) } }),
  node('remote', { engine: { ...ollama, site: { ip: '192.0.2.1' } }, room: { all: memory(0), fast: memory(0) } }),
  node('oldest', { gpus: ['AMD'] }),
  { ...desktop(16), condition: 'dead', leaving: true, last_seen: '2026-01-01T00:00:00Z' },
]
let invented = machines
let doctor = { json: { findings: [] } }

async function inventTheFeed() {
  await page.route('**/api/v1/doctor*', (route) => route.fulfill(doctor))
  await page.routeWebSocket(/\/api\/v1\/ws/, (socket) => {
    const send = (type, data) => socket.send(JSON.stringify({ type, data }))
    keepUpdating(page, socket, 200, () => {
      const outage = invented.some((n) => n.name === 'nas' && n.unavailable) ? 'reserved' : undefined
      send('models', [{ name: 'small', available: !outage, replicas: [{ node: 'nas', outage }] }])
      send('nodes', { self: invented[0].id, quorum: true, nodes: invented })
    })
  })
}

async function kindsOfMachine() {
  await open(keys.operator, inventTheFeed)
  await shows('h1', 'The cluster is healthy.')
  for (const row of [
    /^nas.*No GPU detected.*2 of 32 GiB RAM0 tok/,
    /^mac.*Apple M4 Max.*28 of 64 GiB unified0 tok/,
    /^mixed.*RTX 4090, 24 GiB<img.*, 8 GiBadded in vllm.*\? of 32 GiB VRAM/,
    /^unsized.*NVIDIA GPU.*2 of \? GiB VRAM0 of 32 GiB RAM/,
    /^idle.*RX 580 \(not used\)0 of 32 GiB RAM/,
    /^remote.*Engine on another machinememory unknown0 tok/,
    /^oldest.*AMD GPUVRAM unknown0 of 32 GiB RAM/,
    /^pcOfflineRTX 4080last seen/,
  ]) await shows('.machine', row)
  await check('kinds')
  await go('nodes')
  await shows('.nodes tr', /^mac.*28 of 64 GiBunified memory/)
  await shows('.nodes tr', /^unsized.*2 GiB in use, size unknown/)
  await check('kinds-nodes')
  await go('')
}

async function causes() {
  const unsized = { ...machines[3], loaded: [model('m', 10, 5)] }
  for (const [machine, cause] of [
    [desktop(1, model('m', 20, 15)), 'It needs 20 GiB with a context window of 8,192 tokens. The node has 16 GiB of VRAM'],
    [desktop(1, model('m', 10, 5), model('other', 10, 10)), 'Other models take 10 GiB of the 16 GiB of VRAM.'],
    [desktop(11, model('m', 10, 5)), 'It would fit now.'],
    [desktop(0.5, model('m', 10, 0)), '100 % of m runs on the CPU on pc. 16 GiB of the 16 GiB of VRAM is in other use'],
    [unsized, 'The size of the VRAM is unknown.'],
  ]) {
    invented = [machine]
    await shows('.spills li', cause)
  }
  invented = [desktop(16, model('on-purpose', 1, 0))]
  await shows('.tank', 'on-purpose')
  await shows('h1', 'The cluster is healthy.')
}

async function aReservedNode() {
  invented = [desktop(16), { ...machines[0], unavailable: 'a game is running' }]
  await shows('.unavailable', 'small is unavailable, because nas is reserved.')
  await page.route('**/api/tags', (route) => route.fulfill({ json: { models: [] } }))
  await go('chat')
  await shows('.trouble', 'small is unavailable, because nas is reserved.')
  await go('')

  invented = [node('gateway', { engine: undefined }), machines.at(-1)]
  await shows('h1', 'pc is away.')
}

async function problemsOfTheDoctor() {
  doctor = { json: { findings: [{ status: 'fix', where: 'pc', what: markup, remedy: 'Run `ollamamax rm MODEL`' }] } }
  invented = [desktop(16), machines[0]]
  await shows('h1', 'The cluster has 1 problem to fix.')
  await shows('.findings li', `pc: ${markup}.Run ollamamax rm MODEL.`)
  await check('problem')

  // The problem stays until the click. The page also asks every 30 s, and a response without findings would remove the button.
  await page.route('**/api/v1/doctor?fresh=true', (route) => {
    doctor = { json: { findings: [] } }
    return route.fulfill(doctor)
  })
  const fresh = page.waitForRequest('**/api/v1/doctor?fresh=true')
  await page.getByRole('button', { name: 'Check again' }).click()
  await fresh
  await shows('h1', 'The cluster is healthy.')
}

async function exposedNodes() {
  const closed = desktop(16)
  const exposed = { ...machines[0], api_addr: 'nas.invalid:11435' }

  // After a late message the page would fail over to the invented address, which its policy forbids. With a fixed time, none is late.
  await page.clock.setFixedTime(await page.evaluate(() => Date.now()))
  await go('nodes')
  invented = [closed, exposed]
  await shows('.head', 'Clients on other machines can connect to nas and use every model. The other nodes are not exposed')
  invented = [exposed]
  await shows('.head', 'Clients can connect to any node')
}

try {
  for (const step of [realCluster, whoAsksTheDoctor, kindsOfMachine, causes, aReservedNode, problemsOfTheDoctor, exposedNodes]) await step()
  assert.deepEqual(problems, [])
} finally {
  await browser.close()
}
