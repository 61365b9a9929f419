// A phone in a chat. Says "away" when an answer is being written: then the phone is without a network for a while, and the answer has to arrive as if nothing had
// happened. Says "now NAME." during the next one: then the machine that serves the page loses its power, and the sentence has to go on.
import assert from 'node:assert/strict'
import { compute, eventually, expect, launch } from './browser.mjs'

const { LINK: link } = process.env
const browser = await launch()

/**
 * Runs in the page. The next response falls silent after some records, so it cannot end before the plug is pulled, however late that is.
 * window.entry is the node that got the request. The header may name another one, because the feed moves after a stall.
 */
async function holdNextResponse(records) {
  const { self } = await import('./feed.js'), { fetch } = window
  window.fetch = async (url, options) => {
    if (!url.endsWith('/api/chat')) return fetch(url, options)
    window.fetch = fetch
    window.entry = self().name
    const response = await fetch(url, options), { signal } = options
    const held = new TransformStream({
      start: (stream) => signal.addEventListener('abort', () => stream.error(signal.reason)),
      transform(bytes, stream) {
        let end = 0
        while (end < bytes.length && records > 0) if (bytes[end++] === 0x0a) records--
        if (end) stream.enqueue(bytes.subarray(0, end))
      },
    })
    return response.ok ? new Response(response.body.pipeThrough(held, { preventClose: true }), response) : response
  }
}

/** Runs in the page before its scripts. window.reportLateHeartbeats has the feed say that each node has been silent for 1.5 s. */
function tapFeed() {
  let socket, latest
  window.WebSocket = class extends WebSocket {
    constructor(...args) {
      super(...args)
      this.addEventListener('message', ({ data }) => {
        if (JSON.parse(data).type === 'nodes') [socket, latest] = [this, data]
      })
    }
  }

  window.reportLateHeartbeats = () => {
    const late = JSON.parse(latest)
    const lastSeen = new Date(Date.parse(late.time) - 1500)
    for (const node of late.data.nodes) Object.assign(node, { condition: 'suspect', last_seen: lastSeen })

    socket.onmessage({ data: JSON.stringify(late) })
    socket.onmessage({ data: latest })
  }
}

try {
  const context = await browser.newContext({ viewport: { width: 390, height: 600 } }), page = await context.newPage(), problems = []
  page.on('pageerror', (error) => problems.push(error.stack))
  page.on('console', (m) => m.type() === 'error' && m.text().includes('Content Security Policy') && problems.push(m.text()))
  await page.addInitScript(tapFeed)
  await page.goto(link)
  await page.getByRole('button', { name: 'Get my API key' }).click()
  await page.getByRole('button', { name: 'Open OllamaMax' }).click()
  await page.getByRole('link', { name: 'Chat' }).click()
  await page.getByLabel('Model').selectOption('story')
  const answer = page.locator('.a').last(), ended = page.getByText('first token after')
  const text = async () => (await answer.locator('p').allTextContents()).join('')
  const ask = async () => {
    const before = await page.locator('.a').count()
    await page.getByLabel('Message').fill('Tell me a story.')
    await page.keyboard.press('Enter')
    await expect(page.locator('.a')).toHaveCount(before + 1)
    await expect.poll(async () => (await text()).length, { intervals: [50] }).toBeGreaterThanOrEqual(80)
  }
  await ask()
  await page.evaluate(() => window.reportLateHeartbeats())
  console.log('away')
  await ended.waitFor()
  await expect(answer.locator('.seam'), 'nothing stopped, and the page says that something did').toHaveCount(0)

  // Plain http has no clipboard API, and Copy works.
  assert.equal(await compute(page, () => navigator.clipboard), undefined)
  await page.getByRole('button', { name: 'Copy', exact: true }).click()
  await page.getByLabel('Message').press('Control+V')
  await eventually(async () => {
    const pasted = await page.getByLabel('Message').inputValue()
    assert.equal(pasted.replace(/[\W_]/g, '').slice(0, 40), (await text()).replace(/[\W_]/g, '').slice(0, 40))
  })

  // Another tab shows the overview, and has not opened the chat when its machine fails.
  const tab = await context.newPage()
  await tab.goto(page.url().replace(/#.*/, '#/'))
  await tab.waitForFunction(() => performance.getEntriesByType('resource').some((e) => e.name.includes('marked')))
  await page.getByRole('button', { name: 'New chat' }).click()
  await page.evaluate(holdNextResponse, 90) // about half of the story
  await ask()
  const server = async () => (await page.locator('.served span').textContent()).replace('Connected to ', '')
  const had = await text(), served = await page.evaluate(() => window.entry), at = Date.now()
  console.log(`now ${served}.`)
  let went = 0, length = had.length, grew = at, stall = 0
  await expect.poll(async () => {
    stall = Math.max(stall, Date.now() - grew)
    if ((await text()).length > length) [length, grew] = [(await text()).length, Date.now()]
    if (!went && await answer.locator('.seam').count()) went = Date.now() - at
    return page.locator('main').innerText()
  }, { intervals: [300] }).toContain('first token after')
  console.log(`the longest stall was ${stall} ms`)
  const letters = (s) => s.replace(/[\W_]/g, '') // Markdown's signs appear and vanish as the text grows
  await expect.poll(async () => letters(await text())).toMatch(new RegExp('^' + letters(had.slice(0, 60))))
  await expect.poll(async () => (await text()).length).toBeGreaterThan(had.length + 50)
  await page.locator('.served', { hasText: 'Connected to ', hasNotText: served }).waitFor({ state: 'attached' }) // a phone's chat hides the header
  await page.goto(page.url().replace(/#.*/, '#/requests'))
  await expect(page.locator('.reqs .finished', { hasText: 'failed over' })).toHaveCount(1)
  await tab.getByRole('link', { name: 'Chat' }).click()
  await tab.getByLabel('Model').selectOption('story')
  await tab.getByLabel('Message').fill('And then?')
  await tab.keyboard.press('Enter')
  await tab.locator('.a .text p').first().waitFor()
  assert.deepEqual(problems, [])
  console.log(`it went on after ${went} ms; ${served} served the page, then ${await server()}`)
} finally {
  await browser.close()
}
