// Keeps a cluster busy until the chart has something to show, and takes the manual's screenshots of the web UI.
import { setTimeout as sleep } from 'node:timers/promises'
import { launch } from './browser.mjs'

const { LINK: link, PICTURES: dir, OLLAMAMAX_SHOTS: shots } = process.env
/** @type {Record<string, string>} */
const keys = JSON.parse(process.env.KEYS)
const clients = [['coding-agent', 'qwen3:14b'], ['open-webui', 'qwen3:8b'], ['paperless', 'gemma3:4b'], ['alice', 'qwen2.5-coder:3b'],
  ['home-assistant', 'llama3.2:3b']]
const over = new AbortController()
let pauses = true // they make the chart uneven

// The fake engines generate no readable text, so the chat gets this response from the script.
const reply = ['Any', ' node', ' works.', ' Set', ' the', ' **base URL**', ' and', ' your', ' API', ' key:\n\n', '```python\n',
  'from openai import OpenAI\n\n', 'client = OpenAI(base_url="http://studio:11435/v1", api_key="omx_...")\n',
  'reply = client.responses.create(model="qwen3:8b", input="Hello")\n', 'print(reply.output_text)\n', '```\n\n',
  'The', ' cluster', ' routes', ' the', ' request', ' to', ' a', ' node', ' that', ' has', ' the', ' model.']

const browser = await launch()
const page = await browser.newPage({ deviceScaleFactor: 1.5 })

/** @type {(client: string, body: object) => Promise<string>} */
async function generate(client, body) {
  const headers = { Authorization: 'Bearer ' + keys[client] }
  const response = await fetch(new URL('/api/generate', link), { method: 'POST', headers, body: JSON.stringify(body), signal: over.signal })
  return response.text()
}

/** @type {(client: string[], index: number) => Promise<void>} */
async function keepAsking([client, model], index) {
  for (let turn = index; !over.signal.aborted; turn++) {
    await generate(client, { model, prompt: `Question ${turn}`, keep_alive: '1h', options: { num_predict: 400 + turn * 370 % 1100 } })
    if (pauses) await sleep(turn * 3700 % 11000, null, { signal: over.signal })
  }
}

/** Opens a view, and waits until it shows a text. @type {(view: string, text: string | RegExp) => Promise<void>} */
async function open(view, text) {
  await page.goto(new URL('/ui/#/' + view, link).href)
  await page.locator('main').getByText(text).first().waitFor()
}

/** Moves the lower edge of a screenshot down to the end of the row that it would cut. @type {(edge: number) => number} */
function endOfRowAt(edge) {
  const rows = [...document.querySelectorAll('main :is(tr, li, p, h2, dd, summary)')].filter((row) => row.checkVisibility())
    .map((row) => row.getBoundingClientRect())
  return Math.ceil(Math.max(edge, ...rows.filter((row) => row.top < edge).map((row) => row.bottom)))
}

/** With OLLAMAMAX_SHOTS, it also saves the view as a phone shows it. @type {(name: string, height: number) => Promise<void>} */
async function shoot(name, height) {
  await page.mouse.move(0, 0)
  await page.setViewportSize({ width: 1280, height })
  await page.evaluate(() => scrollTo(0, 0))
  await sleep(1000)
  const clip = { x: 0, y: 0, width: 1280, height: await page.evaluate(endOfRowAt, height) }
  await page.screenshot({ path: `${dir}/${name}.png`, fullPage: true, clip })
  if (!shots) return
  await page.setViewportSize({ width: 390, height: 844 })
  await page.screenshot({ path: `${shots}/phone-${name}.png`, fullPage: true })
  await page.setViewportSize({ width: 1280, height })
}

/** Replaces what would only distract: the details of a fake model, the path of a temporary file, and warnings about the fakes. */
async function hideTheFakes() {
  const details = { family: 'qwen3', parameter_size: '8.2B', quantization_level: 'Q4_K_M' }
  await page.route('**/api/show', (route) => route.fulfill({ json: { details, capabilities: ['completion', 'tools', 'thinking'] } }))
  await page.route('**/api/v1/doctor', (route) => route.fulfill({ json: { problems: 0, findings: [] } }))
  await page.route('**/config', async (route) =>
    route.fulfill({ json: { ...await (await route.fetch()).json(), file: '/etc/ollamamax/config.yaml' } }))
}

async function healthyViews() {
  await open('', 'The cluster is healthy.')
  await page.locator('a.gain').nth(2).waitFor() // no gain is zero
  await page.locator('.now tbody tr', { hasText: /\d\d tok\/s/ }).nth(3).waitFor()
  for (const dismiss of (await page.getByRole('button', { name: 'Dismiss' }).all()).reverse()) await dismiss.click()
  await shoot('overview', 1000)
  await open('nodes', 'direct')
  await shoot('nodes', 810)
  await open('models', 'Add replica')
  await shoot('models', 680)
  await open('models/qwen3%3A8b', 'Family')
  await shoot('model', 480)
  await open('access', 'last used today')
  await shoot('access', 980)
  await open('settings', 'Webhook')
  await shoot('settings', 815)
}

async function chat() {
  await open('chat', 'like to ask')
  await page.evaluate((reply) => {
    const real = window.fetch, encoder = new TextEncoder()
    const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms))
    const line = (content, done) => encoder.encode(JSON.stringify({ message: { content }, done }) + '\n')
    const body = new ReadableStream({ async pull(stream) {
      await pause(25)
      stream.enqueue(line(reply.shift() ?? '', reply.length === 0))
    } }, { highWaterMark: 0 })
    window.fetch = async (url, options) =>
      url.endsWith('/api/chat') ? pause(300).then(() => new Response(body, { headers: { 'X-Ollamamax-Node': 'tower' } })) : real(url, options)
  }, reply)
  await page.getByLabel('Model').selectOption('qwen3:8b')
  await page.getByLabel('Message').fill('How do I use this cluster from Python?')
  await page.keyboard.press('Enter')
  await page.getByText('first token after').waitFor()
  await shoot('chat', 640)
}

async function routing() {
  await open('requests', 'The last day')
  await generate('open-webui', { model: 'qwen3:8b', prompt: 'Hello', options: { num_predict: 200 } })
  await sleep(2000)
  await page.locator('.reqs .finished', { hasText: 'qwen3:8b' }).first().getByRole('button', { name: 'Details' }).click()
  await shoot('requests', 1150)
}

async function failure() {
  process.kill(Number(process.env.VICTIM), 'SIGKILL')
  await open('faults', 'What you can do')
  await shoot('faults', 620)
}

try {
  await page.goto(link)
  await page.getByText('Sign out').waitFor()
  await page.goto('about:blank') // the cookie keeps the session
  const asking = Promise.all(clients.map(keepAsking)).catch((problem) => over.signal.aborted || console.log(problem))
  await sleep(4 * 60 * 1000)
  pauses = false
  await sleep(11000)
  for (const step of [hideTheFakes, healthyViews, chat, routing, failure]) await step()
  over.abort()
  await asking
} finally {
  over.abort()
  await browser.close()
}
