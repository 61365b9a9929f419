// Keeps a cluster busy until the chart has something to show, and takes the README's picture of the page.
import { setTimeout as sleep } from 'node:timers/promises'
import { chromium } from 'playwright-core'

const { LINK: link, BROWSER: executablePath, PICTURE: path } = process.env
const programs = [['coding-agent', 'gpt-oss:120b'], ['open-webui', 'qwen3:30b'], ['paperless', 'gemma3:27b'], ['editor', 'qwen2.5-coder:14b'],
  ['home-assistant', 'llama3.1:8b']]
const over = new AbortController()
let pauses = true // they make the chart uneven

async function keepAsking([program, model], index) {
  for (let turn = index; !over.signal.aborted; turn++) {
    const body = JSON.stringify({ model, prompt: `Question ${turn}`, keep_alive: '1h', options: { num_predict: 400 + turn * 370 % 1100 } })
    await (await fetch(new URL('/api/generate', link), { method: 'POST', headers: { 'User-Agent': program }, body, signal: over.signal })).text()
    if (pauses) await sleep(turn * 3700 % 11000, null, { signal: over.signal })
  }
}

const browser = await chromium.launch({ executablePath, args: ['--no-sandbox'] })
try {
  const page = await browser.newPage({ viewport: { width: 1280, height: 880 }, deviceScaleFactor: 1.5 })
  await page.goto(link)
  await page.getByText('Add a machine').waitFor()
  await page.goto('about:blank') // the cookie keeps the session
  const asking = Promise.all(programs.map(keepAsking)).catch((problem) => over.signal.aborted || console.log(problem))
  await sleep(4 * 60 * 1000)
  pauses = false
  await sleep(11000)
  await page.goto(new URL('/ui/', link).href)
  await page.getByText('Everything is fine.').waitFor()
  await page.locator('.now tbody tr', { hasText: /\d\d tok\/s/ }).nth(3).waitFor({ timeout: 120000 })
  await sleep(2000) // the speeds settle
  await page.screenshot({ path })
  over.abort()
  await asking
} finally {
  await browser.close()
}
