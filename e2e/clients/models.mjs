// Maintains the models of three nodes in a real browser: chooses, pulls, cancels, updates, names and deletes them, and loses a node.
import assert from 'node:assert/strict'
import { expect, launch } from './browser.mjs'
import { checkLooks, hideDoctorsFindings, watch } from './checks.mjs'

/** @typedef {import('playwright-core').Locator} Locator */

const { LINK: start, REGISTRY: registry } = process.env
const engines = JSON.parse(process.env.ENGINES), pids = JSON.parse(process.env.PIDS)
const studio = new URL(start).origin, markup = '<img/src=x/onerror=alert(1)>'
const browser = await launch()
const page = await browser.newPage({ viewport: { width: 1440, height: 900 } }), problems = []
const dialog = page.getByRole('dialog')
watch(page, problems)

/** @type {(name: string, within?: Locator) => Locator} */
const button = (name, within = page) => within.getByRole('button', { name, exact: true })
/** @type {(what: string | RegExp, within?: Locator) => Promise<void>} */
const text = (what, within = page) => within.getByText(what).filter({ visible: true }).first().waitFor()
/** @type {(name: string, within?: string) => Locator} */
const row = (name, within = '.matrix') => page.locator(within).locator('tr', { has: page.locator('th', { hasText: name }) })
/** @type {(url: string, body?: object) => Promise<string>} */
const post = async (url, body) => (await fetch(url, { method: 'POST', body: JSON.stringify(body) })).text()
/** @type {(path: string) => Promise<any>} */
const get = async (path) => (await fetch(studio + path)).json()

/** The digests of a model in the engines themselves, by node. @type {(model: string) => Promise<Record<string, string>>} */
async function onDisk(model) {
  const found = {}
  for (const [node, url] of Object.entries(engines)) {
    const held = (await (await fetch(url + '/api/tags')).json()).models.find((m) => m.name === model + ':latest')
    if (held) found[node] = held.digest
  }
  return found
}

/** @type {(what: string, holds: () => Promise<boolean>) => Promise<void>} */
const until = (what, holds) => expect.poll(holds, what).toBe(true)

/** @type {(name: string) => Promise<void>} */
const check = (name) => checkLooks(page, name, '.scroll')

// The test's machine may have any GPU, so the page is told of others. Everything else is the nodes' own data.
let gpus = {}, resend = () => {}
await page.routeWebSocket(/\/api\/v1\/ws/, (socket) => {
  socket.connectToServer().onMessage((message) => {
    const { type, data } = JSON.parse(message)
    if (type !== 'nodes') return socket.send(message)
    resend = () => socket.send(JSON.stringify({ type, data: { ...data, nodes: data.nodes.map(withGPU) } }))
    resend()
  })
})

/** @param {{name: string, room: object}} node */
function withGPU(node) {
  const memory = { total: gpus[node.name] || 0, free: gpus[node.name] || 0 }
  const accelerators = node.name in gpus ? [{ maker: 'NVIDIA', name: 'GeForce', use: 'expected', memory }] : []
  return { ...node, accelerators, room: { ...node.room, fast: memory } }
}

/** @param {Record<string, number>} vram bytes by node; 0 is unknown */
function install(vram) {
  gpus = vram
  resend()
}

/** @param {object} response what the engine says instead of its recommendations */
async function suggestWith(response) {
  await button('Hide suggestions').click()
  await page.route('**/model-recommendations', (route) => route.fulfill(response)) // the page asks again if an engine stalls
  await button('Suggest models').click()
}

/** @param {string} name */
async function pull(name) {
  await page.getByLabel('Pull a model').fill(name)
  await button('Pull').click()
}

async function choose() {
  await post(registry + '/publish/gemma4/a/1')
  await post(registry + '/publish/qwen3.5:9b/q/1')
  await hideDoctorsFindings(page)
  await page.goto(start)
  await page.getByRole('link', { name: 'Pull a model' }).click()
  const gemma = row(/gemma4(?!:)/, '.suggestions'), qwen = row(/qwen3\.5(?!:9b)/, '.suggestions')
  await text('No online node uses a GPU', gemma)
  await expect(page.locator('.suggestions')).not.toHaveText(/cloud/, { useInnerText: true })
  install({ tower: 8 * 2 ** 30, mini: 0 })
  await text('the VRAM of mini is unknown', gemma)
  await expect(button('Pull gemma4')).toHaveCount(0)
  install({ tower: 12 * 2 ** 30 })
  await text('Fits in the VRAM of tower.', gemma)
  await text('No online node has that much VRAM', qwen)
  await check('suggestions')
  await button('Check fit of gemma4').click()
  await text(/gemma4 (fits on the GPU|would run entirely on the CPU)/)
  await button('Pull gemma4').click()
  await text('2 of 2', row('gemma4'))

  await button('Suggest models').click()
  await text('In the cluster', gemma)
  await suggestWith({ status: 404, body: '404 page not found' })
  await text('A download of', row('qwen3.5:9b', '.suggestions'))
  await text('could not be looked up', row('gemma4:e4b', '.suggestions'))
  await suggestWith({ json: { recommendations: [{ model: 'big:120b-cloud' }, { model: markup, description: markup }] } })
  await text('does not say how much VRAM', row(markup, '.suggestions'))
  await expect(page.locator('.suggestions tbody tr', { hasText: 'cloud' })).toHaveCount(0)
  await button('Hide suggestions').click()
}

async function cancel() {
  await post(registry + '/publish/mistake/b/1')
  await post(registry + '/hang')
  await pull('ollama run mistake')
  await text(/Pulling: \d+ % of 2\.4 MB/, row('mistake'))
  await expect(row('mistake')).toContainText(/Retrying on \w+: .* sends no data/, { timeout: 30_000 })
  await check('stalled')
  await button('Cancel the pull of mistake').click()
  await button('Stop the pull').click()
  await text('Cancelled the pull of mistake. The downloaded part is kept for a day')
  await row('mistake').waitFor({ state: 'detached' })
  assert.deepEqual((await get('/api/v1/transfers')).transfers, [])
  await post(registry + '/fast')
}

async function updateAll() {
  await post(registry + '/publish/coder/c/1')
  await pull('coder')
  await text('2 of 2', row('coder'))
  const old = [...Object.values(await onDisk('gemma4')), ...Object.values(await onDisk('coder'))]
  await post(registry + '/publish/gemma4/d/2')
  await post(registry + '/publish/coder/e/2')
  await post(registry + '/slow')
  await button('Check for updates').click()
  await button('Update all').click()
  await text('Updating', row('gemma4'))
  await check('updating')
  for (const model of ['gemma4', 'coder']) {
    await button('Cancel the update of ' + model).click()
    await button('Stop the update').click()
    await text('Cancelled the update of ' + model)
  }
  await until('the downloads stop', async () => (await get('/api/v1/transfers')).transfers.length === 0)
  await post(registry + '/fast')

  const [resting] = Object.keys(await onDisk('gemma4')).filter((node) => node !== 'studio')
  await post(`${studio}/api/v1/nodes/${resting}/reserve`, { for: '1h' })
  await until('the node is reserved', async () => (await get('/api/v1/nodes')).nodes.some((n) => n.unavailable))
  await button('Check for updates').click()
  await text(`gemma4 on ${resting} is not updated now: the node is reserved`, dialog)
  await button('Cancel').click()
  await post(`${studio}/api/v1/nodes/${resting}/undrain`, {})
  await until('the node is free', async () => (await get('/api/v1/nodes')).nodes.every((n) => !n.unavailable))

  await button('Check for updates').click()
  await text(/coder, gemma4/, dialog)
  await button('Update all').click()
  for (const model of ['gemma4', 'coder']) {
    await until(model + ' is updated', async () => Object.values(await onDisk(model)).filter((digest) => !old.includes(digest)).length === 2)
  }
}

async function aliases() {
  const add = async (name) => {
    await page.getByLabel('Alias', { exact: true }).fill(name)
    await button('Add alias').click()
  }
  await text('Set in the configuration file of studio', row('from-file', '.aliases'))
  await button('Add an alias…').click()
  await add('Gemma4:latest')
  await text('A model is already named', dialog)
  await add('from-file')
  await text('already exists', dialog)
  await page.getByLabel('Model', { exact: true }).selectOption('gemma4')
  await page.getByLabel('Fallback').selectOption('coder')
  await dialog.getByLabel('Thinking, unless').selectOption('off')
  await add('gpt-4.1')
  await text('gemma4, coder', row('gpt-4.1', '.aliases'))
  await text('Thinking: off', row('gpt-4.1', '.aliases'))
  await button('Thinking… for the alias gpt-4.1').click()
  await dialog.getByLabel('Thinking, unless').selectOption('low')
  await text('ollamamax config set schedule.think.gpt-4.1 low', dialog)
  await button('Save').click()
  await text('Thinking: low', row('gpt-4.1', '.aliases'))
  assert.match(await post(studio + '/api/generate', { model: 'gpt-4.1', prompt: 'Hello', stream: false }), /"model":"gemma4"/)
  await text(/s ago/, row('gemma4'))
  await text('unknown', row('coder'))
  await button('Delete… coder').click()
  await text('These aliases can no longer use it: gpt-4.1.', dialog)
  await button('Cancel').click()

  await button('Add an alias…').click()
  await add(markup)
  await row(markup, '.aliases').waitFor() // the new row moves the others
  await button('Remove… the alias gpt-4.1').click()
  await button('Remove alias').click()
  await row('gpt-4.1', '.aliases').waitFor({ state: 'detached' })
  assert.match(await post(studio + '/api/generate', { model: 'gpt-4.1', prompt: 'Hello' }), /not found/)
  await row(markup, '.aliases').waitFor()
}

/** A user has made a model in the Ollama of another node than the page's. It shares all its files with coder. */
async function freeSpace() {
  const owner = Object.keys(await onDisk('coder')).find((node) => node !== 'studio')
  await text('up to 4.8 MB', row('coder'))
  await post(engines[owner] + '/api/copy', { source: 'coder', destination: 'mine' })
  await text('up to 2.4 MB', row('coder'))
  await button('Delete… mine').click()
  await text(/Deleted, which frees no space.*This is an original. Other models still use 2\.4 MB/, row(owner, 'dialog'))
  await check('delete')

  const other = Object.keys(await onDisk('coder')).find((node) => node !== owner)
  await post(engines[other] + '/api/copy', { source: 'coder', destination: 'mine' })
  await until('the cluster knows both', async () => (await get('/api/v1/models/mine')).replicas.length === 2)
  await button('Delete model').click()
  await text(`nothing was deleted, because the replica on ${other} is new`)
  await text(/^2$/, row('mine'))
  await button('Delete… mine').click()
  await button('Delete model').click()
  await text(`Deleted mine from ${[owner, other].sort().join(', ')}.`)
  assert.deepEqual(await onDisk('mine'), {})
}

async function loseANode() {
  const lost = Object.keys(await onDisk('gemma4')).find((node) => node !== 'studio')
  const [spare] = Object.keys(engines).filter((node) => node !== 'studio' && node !== lost)
  await post(registry + '/publish/named/n/1')
  await post(studio + '/api/v1/models/named/download', { nodes: ['studio', lost] })
  await until('both named nodes have it', async () => (await get('/api/v1/models/named')).replicas?.length === 2)
  process.kill(pids[lost], 'SIGKILL')
  await text(new RegExp(`too few replicas. ${lost} is offline, which affects .*gemma4 \\(1 left\\)`))
  await text('1 of 2', row('gemma4'))
  await check('shortage')
  await button('Delete… gemma4').click()
  await text('Deleted when the node is back', row(lost, 'dialog'))
  await button('Cancel').click()
  await page.getByRole('link', { name: 'remove ' + lost }).click()
  await button('Remove…').click()
  await text('The desired replicas of named go from 2 to 1', dialog)
  await button('Remove node').click()
  await text(`Removed ${lost}.`)
  await text(`ollamamax place named --nodes studio,${spare}`, dialog)
  await check('replace')
  await button('Replace replicas').click()
  await until('the third node has a replica', async () => spare in await onDisk('named'))
  await page.getByRole('link', { name: 'Models', exact: true }).click()
  await text('2 of 2', row('gemma4'))
  await text('2 of 2', row('named'))
  await expect(page.locator('.shortage')).toHaveCount(0)
}

try {
  for (const step of [choose, cancel, updateAll, aliases, freeSpace, loseANode]) {
    const began = Date.now()
    await step()
    console.log(`${step.name}: ${Date.now() - began} ms`)
  }
  assert.deepEqual(problems, [])
} catch (problem) {
  console.log(problems, (await page.locator('body').innerText()).replace(/\s+/g, ' '))
  throw problem
} finally {
  await browser.close()
}
