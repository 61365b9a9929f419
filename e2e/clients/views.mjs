// Uses Models and Requests in a real browser, behind a proxy that serves the page under another name and a path.
import assert from 'node:assert/strict'
import { assertAbsent, compute, expect, launch } from './browser.mjs'
import { expectNoFlaws, watch } from './checks.mjs'

/** @typedef {import('playwright-core').Locator} Locator */

const { PROXY: proxy, STUDIO: studio, CLOSET: closet, OLLAMA: ollama, MARKUP: markup } = process.env
const keys = JSON.parse(process.env.KEYS), shots = process.env.OLLAMAMAX_SHOTS
const site = 'http://ai.example:' + proxy.split(':')[1], odd = markup + 'x'.repeat(100) // odd is a model of an added engine
const browser = await launch('--no-proxy-server', '--host-resolver-rules=MAP ai.example 127.0.0.1')
const page = await browser.newPage({ viewport: { width: 1440, height: 900 } }), problems = []
let root = '' // of the page that is open

watch(page, problems)
/** @param {string} url */
const inside = (url) => url.replace(/^ws/, 'http').startsWith(root) || problems.push('outside of the path: ' + url)
page.on('request', (request) => inside(request.url()))
page.on('websocket', (socket) => inside(socket.url()))

/** @type {(name: string | RegExp, within?: Locator) => Locator} */
const button = (name, within = page) => within.getByRole('button', { name, exact: typeof name === 'string' })
/** @param {string} name */
const link = (name) => page.getByRole('link', { name, exact: true }).click()
/** @type {(what: string | RegExp, within?: Locator) => Promise<void>} */
const text = (what, within = page) => within.getByText(what).first().waitFor()
/** @type {(hasText: string, within?: string) => Locator} */
const row = (hasText, within = 'main') => page.locator(within).locator('tr', { hasText })
/** @param {string} hasText */
const finished = (hasText) => page.locator('.reqs .finished', { hasText })
/** @type {(at: string, model: string, more?: RequestInit) => Promise<Response>} */
const generate = (at, model, more) =>
  fetch(at + '/api/generate', { method: 'POST', body: JSON.stringify({ model, prompt: 'Hello', keep_alive: '1h' }), ...more })
/** @type {() => Promise<string[]>} */
const inOllama = async () => (await (await fetch(ollama + '/api/ps')).json()).models.map((m) => m.name)

/** @param {string} key */
async function signIn(key) {
  await page.getByLabel('Your key').fill(key)
  await button('Sign in').click()
}

async function signOut() {
  await button('Sign out').click()
  await page.getByLabel('Your key').waitFor()
}

/** Checks what the page shows now: wide in light colours, and on a phone in dark ones. @param {string} name */
async function check(name) {
  for (const [colorScheme, width] of [['dark', 390], ['light', 1440]]) {
    await page.emulateMedia({ colorScheme })
    await page.setViewportSize({ width, height: 900 })
    if (shots) await page.screenshot({ path: `${shots}/${name}-${width}.png`, fullPage: true })
    await expectNoFlaws(page, `${name} at ${width}`, '.scroll:not(.charts *)')
  }
}

/** The page asks for a key, whatever the proxy does with the Host header. The session outlasts a reload, but not signing out. */
async function proxies() {
  for (const path of ['/no/port/', '/no/host/', '/ai/']) {
    await page.goto('about:blank')
    await page.goto(root = site + path)
    await signIn('guessed')
    await text('This API key is not valid.')
    await signIn(keys.operator)
    await text('Connected to studio')
    await page.goto(root + 'ui')
    await signOut()
  }
  const told = await compute(page, () => Promise.all(['../api/tags', '../api/v1/nodes', '../healthz', './'].map(async (path) => {
    const answer = await fetch(path)
    return `${answer.status} ${/\d/.test(answer.headers.get('Content-Security-Policy') || '')}`
  })))
  assert.deepEqual(told, ['403 false', '403 false', '403 false', '200 false'], 'without a key: the status, and whether headers name a machine')
}

/** A viewer is warned, and can change nothing. A key for one model sees no other. */
async function roles() {
  for (const model of ['sentence', markup]) await (await generate(closet, model, { headers: { 'User-Agent': markup } })).text()
  await signIn(keys.viewer)
  await text('2 models have only one replica.')
  await link('See Models')
  await text('Each is unavailable while its node is offline.')
  await expect(page.locator('main button'), 'buttons of a viewer in Models').toHaveCount(0)
  await link('sentence')
  await text('Family')
  await expect(page.locator('main button'), "buttons of a viewer on a model's page").toHaveCount(0)
  await signOut()

  await signIn(keys.restricted)

  // The address is still that of the viewer's last page.
  await text('There is no model named “sentence:latest”.')
  await link('Models')
  await expect(page.locator('.not-found')).toHaveCount(0)
  await text('Only studio has embed.')
  await assertAbsent(page.locator('main').getByText(/sentence|<img|Replicate\b/).filter({ visible: true }), 'a key for one model sees more')
  await link('Requests')
  await text('No requests match.')
  await signOut()
}

async function requests() {
  await signIn(keys.operator)
  const done = finished('sentence'), failed = finished('Rejected')
  await text('only node with the model', done)
  await page.locator('.plots').waitFor() // the charts move the list down
  await button('Details', done).click()
  await text(/studio: .*only node with the model/, page.locator('.why'))
  await text(/Entry node\s*closet/, page.locator('.why'))
  await button('Details', failed).click()
  await text(/model name.* \(status 400\)/, page.locator('.why')) // the error itself

  const long = generate(closet, odd, { headers: { 'User-Agent': markup, 'X-Request-Id': markup } }).then((answer) => answer.text())
  await button('Details', row('tok/s')).click()
  await text('has been generating', page.locator('.why'))
  await check('requests')
  await button('Stop').click() // the page cannot reach closet
  await button('Stop request').click()
  await text('The request was stopped.')
  await long
  await finished('studio/other').first().waitFor()

  for (let i = 0; i < 20; i++) await (await generate(studio, 'missing')).text()
  await button('Show more').click()
  await done.first().waitFor()
}

async function fit() {
  const ask = async (name) => { await page.getByLabel('Pull a model').fill(name); await button('Check fit').click() }
  await link('Models')
  await button('Suggest models').click() // a real Ollama's built-in list, which has cloud models too
  await text(/Needs about [\d.]+ GiB of VRAM/, page.locator('.suggestions'))
  await expect(page.locator('.suggestions')).not.toHaveText(/cloud/, { useInnerText: true })
  await check('suggestions')
  await button('Hide suggestions').click()
  const selftest = { method: 'POST', headers: { Authorization: 'Bearer ' + keys.operator }, body: '{"model":"sentence"}' }
  assert.match(await (await fetch(closet + '/api/v1/selftest', selftest)).text(), /"check":"speed"/)
  await ask('ann/small')
  await text('ann/small would run entirely on the CPU')
  await text(/; about [\d.,]+–[\d.,]+ tokens\/s, estimated from sentence/, row('studio', '.fit'))
  await text('to get speed estimates') // closet has run no model
  await check('estimates')
  await ask('absent')
  await text('the registry has no model absent')
  await ask(markup)
  await text("is not a valid model name")
  await ask('giant')
  await text('giant does not fit on any node.')
  await text('needs 8381.9 GiB of memory', row('closet', '.fit'))
  await check('models')
  await button('Pull').click()
  await text('giant', page.locator('.pull .problem'))
  await check('no-room')

  // No machine here has a graphics card or such a name.
  const nodes = [{ node: odd, why: '', on_card: 100 }, { node: 'b', why: '', on_card: 40 }, { node: 'c', why: odd, on_card: null }]
  await page.route('**/fit', (route) => route.fulfill({ json: { model: odd, size: 2e10, memory: 2e10, nodes } }), { times: 1 })
  await ask('invented')
  await text('40 % on the GPU')
  await check('fit')
}

async function loadAndUnload() {
  await link('embed')
  await button('Load').click()
  await text('Loaded', row('studio'))
  assert((await inOllama()).includes('embed:latest'), 'Ollama has loaded it')
  await link('All models')
  await row(markup).getByRole('link').click()
  await button('Unload…').click()
  await text('ollamamax stop MODEL')
  await button('Cancel').click()
  await link('All models')
  await link('fixed') // in a llama-server, which cannot unload
  await text('Loaded', row('studio/llama'))
  await expect(page.locator('main button')).toHaveCount(0)
  await link('Overview')
  await page.locator('.model[title^="fixed in llama, 3.7 GiB"]').waitFor()
  await page.locator('.machine .name', { hasText: 'studio' }).click()
  await text('Added engines')
  await check('node')
  await link('Models')
  await link('sentence')
  await page.getByText('System prompt').click()
  await page.getByText('License').click()
  await text(markup + 'xxx', page.locator('pre'))
  await text(/Family\s*llama/)
  await check('model')
  await button('Unload…').click() // the first request has loaded it
  await button('Unload model').click()
  await text('On disk', row('studio'))
  assert(!(await inOllama()).includes('sentence:latest'), 'Ollama has unloaded it')
  await button('Load').click()
  await text('Loaded', row('studio'))
  assert((await inOllama()).includes('sentence:latest'), 'Ollama has loaded it')
}

/** A request that asks for a small context window shares the one that is loaded. */
async function contextWindow() {
  const { context_length: tokens } = (await (await fetch(ollama + '/api/ps')).json()).models.find((m) => m.name === 'sentence:latest')
  const shown = tokens.toLocaleString('en') + ' tokens'
  await text('Context window: ' + shown, row('studio'))
  const body = JSON.stringify({ model: 'sentence', prompt: 'Hello', options: { num_ctx: 512, num_predict: 2 } })
  await (await generate(closet, 'sentence', { body, headers: { 'User-Agent': 'small-window' } })).text()
  await link('Requests')
  await button('Details', finished('small-window')).click()
  await text(new RegExp('Context window\\s*' + shown), page.locator('.why'))
  await check('context')
  await link('Models')
  await link('sentence')
}

async function copy() {
  await link('All models')
  const here = async () => (await (await fetch(closet + '/api/v1/nodes/closet')).json()).models?.map((m) => m.name).sort() || []
  assert.deepEqual(await here(), ['third:latest'], 'nothing is copied by itself')
  await button(/^Replicate \d/).click()
  for (const name of ['sentence', 'embed']) await text('2 of 2', row(name, '.matrix'))
  await expect.poll(here).toEqual(['embed:latest', 'sentence:latest', 'third:latest'])
  await expect(page.locator('.only'), 'the warning is gone').toHaveCount(0)
}

/** studio's replica is the machine's own, so a placement that excludes it keeps it. */
async function replicas() {
  const dialog = page.getByRole('dialog')
  const wanted = async () => (await (await fetch(closet + '/api/v1/models/embed')).json()).wanted
  await link('embed')
  await button('Remove… the replica on closet').click()
  await text('ollamamax place embed --remove closet', dialog)
  await check('remove-replica')
  await button('Remove replica').click()
  await text('No replica', row('closet'))

  await link('All models')
  await check('add-replica')
  await button('Add replica of embed on closet').click()
  await text('ollamamax place embed --also closet', dialog)
  await button(/^Copy \d/, dialog).click()
  await text('2 of 2', row('embed', '.matrix'))

  await link('embed')
  await button('Replicas…').click()
  await page.getByLabel('Desired replicas').selectOption('all')
  await page.getByLabel('Preload').check()
  await text('ollamamax place embed --replicas all --preload', dialog)
  await check('edit-replicas')
  await button('Save').click()
  await text(/Desired replicas\s*all\s*Preload\s*on/)
  await text('Loaded', row('closet'))

  const headers = { Authorization: 'Bearer ' + keys.operator }, body = JSON.stringify({ nodes: ['closet'], preload: false })
  assert((await fetch(studio + '/api/v1/models/embed/placement', { method: 'PUT', headers, body })).ok)
  await text('The replica on studio stays: the placement allows only closet')
  await button('Replicas…').click()
  await button('Save').click()
  await text("The replica on studio stays: it is an original.", page.locator('.kept'))
  await check('kept')
  await button('Remove it…').click()
  await button('Remove replica').click()
  await text('No replica', row('studio'))
  await expect(page.locator('.kept')).toHaveCount(0)
  await expect.poll(async () => (await wanted()).replicas).toBe(1)
}

async function chat() {
  await link('Chat')
  await page.locator('.v-chat').getByLabel('Model').selectOption('sentence')
  await page.getByLabel('Message').fill('Hello')
  await page.keyboard.press('Enter')
  await text('first token after')
}

// The registry has a model named "copied". A user has made another one of that name.
async function update() {
  const digest = async () => (await (await fetch(ollama + '/api/tags')).json()).models.find((m) => m.name === 'copied:latest')?.digest
  await fetch(ollama + '/api/copy', { method: 'POST', body: '{"source":"third","destination":"copied"}' })
  const own = await digest()
  await link('Models')
  await row('copied').waitFor()
  await button('Check for updates').click()
  await text(/these originals: copied on studio/)
  await text(/embed, .* were left out, each for this reason: no registry has it\./)
  await check('update')
  await button('Update').click()
  await text('Updating copied.')
  await expect.poll(async () => await digest() ?? own, 'the digest after the update').not.toBe(own)
}

try {
  for (const step of [proxies, roles, requests, fit, loadAndUnload, contextWindow, copy, replicas, update, chat]) await step()
  assert.deepEqual(problems, [])
} catch (problem) {
  console.log(problems, (await page.locator('body').innerText()).replace(/\s+/g, ' '))
  throw problem
} finally {
  await browser.close()
}
