// Uses the view Requests, its charts and a node's logs in a real browser.
import assert from 'node:assert/strict'
import { assertAbsent, compute, expect, launch } from './browser.mjs'
import { checkLooks, watch } from './checks.mjs'

/** @typedef {import('playwright-core').Locator} Locator */

const { STUDIO: studio, CLOSET: closet, MARKUP: markup } = process.env
const keys = JSON.parse(process.env.KEYS)
const browser = await launch('--no-proxy-server')
const page = await browser.newPage({ viewport: { width: 1440, height: 900 } })
/** @type {string[]} */
const problems = []
watch(page, problems)

/** @type {(name: string, within?: Locator) => Locator} */
const button = (name, within = page) => within.getByRole('button', { name, exact: true })
/** @type {(what: string | RegExp, within?: Locator) => Promise<void>} */
const text = (what, within = page) => within.getByText(what).filter({ visible: true }).first().waitFor()
/** @param {string | RegExp} hasText */
const row = (hasText) => page.locator('.reqs tr:is(.live, .finished)', { hasText })
/** @param {number} count */
const rowsAre = (count) => page.waitForFunction((n) => document.querySelectorAll('.reqs .finished').length === n, count)
/** @param {string} hash */
const open = (hash) => page.evaluate((hash) => { location.hash = hash }, hash)
const why = page.locator('.why')

/** @type {(at: string, id: string, body: object, more?: {key?: string, path?: string, signal?: AbortSignal}) => Promise<string>} */
async function send(at, id, body, { key, path = '/api/generate', signal } = {}) {
  const headers = { 'X-Request-Id': id, 'User-Agent': id, ...key && { Authorization: 'Bearer ' + key } }
  const response = await fetch(at + path, { method: 'POST', headers, signal, body: JSON.stringify({ prompt: 'Hello', ...body }) })
  return response.text()
}

/** A page on the node's own machine has no form to sign in. @type {(key: string, hash: string) => Promise<void>} */
async function signIn(key, hash) {
  await page.goto('about:blank')
  await page.goto(studio + '/ui/' + hash)
  await text('Connected to studio')
  await page.evaluate(async (key) => (await import('./feed.js')).signIn(key), key)
  await page.reload()
  await button('Sign out').waitFor()
}

/** @type {(name: string) => Promise<void>} */
const check = (name) => checkLooks(page, name, '.found .scroll')

/** Opens a row, and waits for its sentences. @type {(of: Locator, ...sentences: (string | RegExp)[]) => Promise<void>} */
async function openRow(of, ...sentences) {
  await button('Details', of).click()
  for (const sentence of sentences) await text(sentence, why)
}

/** @type {(of: Locator) => Promise<void>} */
async function closeRow(of) {
  await button('Details', of).click()
  await why.waitFor({ state: 'detached' })
}

/** @type {(of: Locator, ...sentences: (string | RegExp)[]) => Promise<void>} */
async function explains(of, ...sentences) {
  await openRow(of, ...sentences)
  await closeRow(of)
}

async function aRequestFromBeforeTheRestart() {
  await send(studio, 'spilled', { model: 'big' }, { key: keys.user })
  await send(closet, 'unstored', { model: 'big' })
  await send(studio, markup, { model: 'absent' })
  await signIn(keys.admin, '#/requests')
  await text('Older requests sent to closet may be missing, also from the charts: its history is turned off.')
  await row('unstored').waitFor()
  await rowsAre(4) // two of them are both in the history and among the recent requests
  await explains(row('mostly loading the model'), /Loading the model took 3(\.\d)? s\./, /Processing the prompt of \d+ tokens took/,
    /Generating 10 tokens took .* s, at \d+ tokens\/s\./, 'Routed to studio: only node with the model.')

  const reasons = await compute(page, async () => {
    const { reason } = await import('./request-why.js')
    return [20, 3000].map((time) => reason({ why: 'model loaded, node idle', load_ms: time }))
  })
  assert.deepEqual(reasons, ['model loaded, node idle', 'model wrongly expected to be ready, node idle'])
}

async function recentRequests() {
  await explains(row('uma'), '50 % of the model ran on the CPU of studio')
  await explains(row('unstored'), /Generating 10 tokens took/, /Entry node\s*closet/)
  await explains(row('Rejected'), /absent.*\(status 404\)/, 'no node lists this model')
}

async function chartsAndFilters() {
  const errors = page.locator('.plots .errors')
  await text('peak 1', errors)
  await errors.getByRole('button').click()
  await button('Show the whole period').click()
  await page.getByLabel('Result').selectOption('error')
  await rowsAre(1)
  await page.getByLabel('Result').selectOption('')
  await rowsAre(4)
  await page.getByText('Totals by user, model or node').click()
  await button('uma', page.locator('.totals')).click()
  await rowsAre(1)
  await expect(page.getByLabel('User')).toHaveValue('uma')
  await page.getByLabel('User').fill('')
  await page.getByLabel('Model').fill('BIG')
  await page.keyboard.press('Enter')
  await rowsAre(3)
  await page.getByLabel('Model').fill('')
  await page.keyboard.press('Enter')
  await rowsAre(4)
}

/**
 * Holds back the response to the page's next poll for recent requests. It returns a function that delivers it.
 * @type {() => Promise<() => Promise<void>>}
 */
async function holdNextPoll() {
  const route = await new Promise((resolve) => page.route('**/api/v1/requests?recent*', resolve, { times: 1 }))
  const response = await route.fetch()
  return () => route.fulfill({ response })
}

/**
 * The row of a running request stays open, and keeps the focus, when it ends and moves below another one.
 * One slow poll lasts for the whole request, so only the feed has shown it running.
 */
async function aRunningRequest() {
  const deliverPoll = await holdNextPoll()
  const [first, second] = [new AbortController(), new AbortController()]
  const long = { model: 'big', options: { num_predict: 3000 } }
  send(studio, 'early', long, { signal: first.signal }).catch(() => {})
  await text('tok/s', row('early'))
  send(studio, 'late', long, { signal: second.signal }).catch(() => {})
  await row('late').waitFor()
  await button('Details', row('early')).click()
  await text('It has been generating for', why)
  first.abort()
  await text('1 running, 0 queued.')
  await expect(why, 'the row stays open until a poll lists it as finished').toContainText('It has been generating for')
  await deliverPoll()
  await text('The client disconnected', why)
  await expect(button('Details', row('early')), 'the focus stays').toBeFocused()
  await button('Details', row('early')).click()
  await why.waitFor({ state: 'detached' })

  await button('Details', row('late')).click()
  await text('It has been generating for', why)
  await check('running')
  await button('Details', row('late')).click()
  second.abort()
}

async function links() {
  await open('#/requests/' + encodeURIComponent(markup))
  await text('(status 404)', why)
  await open('#/requests/unknown')
  await text('No running or recent request has this ID.')
}

/** No node here sleeps, fails or has entries that 0.5.0 stored, so the history is invented. */
async function inventedHistory() {
  const at = new Date(Date.now() - 5 * 3600e3).toISOString()
  const entry = { at, client: '10.0.0.9', model: 'big', node: 'tower', result: 'done', status: 200, queue_ms: 0, output_tokens: 100 }
  const entries = [
    { ...entry, user: 'sleepy', why: markup, timed_by: 'engine', queue_ms: 20000, wake_ms: 18000, generate_ms: 2000, total_ms: 22000 },
    { ...entry, user: 'moved', timed_by: 'engine', failed_node: 'pc', resumes: 1, generate_ms: 1000, total_ms: 9000 },
    { ...entry, user: 'older', prompt_ms: 6000, first_token_ms: 6000, generate_ms: 2000, total_ms: 8000 },
  ]
  await page.route('**/api/v1/history?*', async (route) => {
    const query = new URL(route.request().url()).searchParams
    const points = [{ at: new Date(Math.floor(Date.parse(at) / 3600e3) * 3600e3), group: '', requests: 3, errors: 0, loads: 0,
      prompt_tokens: 0, output_tokens: 300, first_token_ms: 0, first_tokens: 0, timed_tokens: 0, generate_ms: 0 }]
    const found = query.get('since') <= at && at < query.get('until')
    await route.fulfill({ json: { total: found ? 3 : 0, entries: found ? entries : [], points, gaps: [] } })
  })
  await open('#/requests')
  await text('peak 300')
  await page.locator('.plots').getByRole('button').first().click()
  await rowsAre(3) // the recent requests are in another bar
  await explains(row('sleepy'), 'mostly waking the node', 'tower was asleep, and waking it took at least 18 s.', 'another 2 s in the queue')
  await openRow(row('moved'), 'pc failed, so the response was resumed.', 'the remaining 8 s')
  await expect(why, 'the speed of a resumed response is unknown').not.toContainText('tokens/s')
  await closeRow(row('moved'))
  await explains(row('older'), 'That may include', 'The reason was not recorded.', 'about 50 tokens/s')
  await page.unrouteAll()
}

async function logs() {
  const entries = page.locator('.log-entries li')
  await open('#/nodes/closet')
  await page.getByRole('link', { name: 'Logs', exact: true }).click()
  await page.getByLabel('Filter the log').fill('logged<')
  await text('No entries match.')
  await send(closet, 'logged' + markup, { model: 'small' })
  await text(markup, entries)
  await check('logs')
  await button('Pause').click()
  await text('Updates are paused.')
  await page.getByLabel('Only warnings and errors').check()
  await text('No entries match.')
}

async function roles() {
  await signIn(keys.user, '#/requests')
  await text('They count your own finished requests.')
  await explains(row('uma'), /Generating 10 tokens/)
  await page.waitForResponse('**/api/v1/requests?recent*')
  await assertAbsent(row('unstored'), "another user's recent request")
  await assertAbsent(row('mostly loading the model'), "another user's history")

  await signIn(keys.viewer, '#/requests')
  await text('No requests match.')
  await open('#/nodes/closet/logs')
  await text('Only admins can read logs.')
}

try {
  for (const step of [aRequestFromBeforeTheRestart, recentRequests, chartsAndFilters, aRunningRequest, links, inventedHistory, logs, roles]) {
    await step()
  }
  assert.deepEqual(problems, [])
} catch (problem) {
  console.log(problems, (await page.locator('body').innerText()).replace(/\s+/g, ' '))
  throw problem
} finally {
  await browser.close()
}
