// The phone of the quick start: it accepts its invitation, and chats while its entry node is unplugged.
// It prints each step that it reaches, and waits for the test's file "ask" before the first message.
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'
import { chromium } from 'playwright-core'
import { watch } from './checks.mjs'

const { LINK: link, BROWSER: executablePath, STORY: story, OLLAMAMAX_SHOTS: shots } = process.env
const browser = await chromium.launch({ executablePath, args: ['--no-sandbox', '--no-proxy-server'] })

/** @type {(text: string) => string} */
const words = (text) => text.trim().split(/\s+/).join(' ')

try {
  const page = await browser.newPage({ viewport: { width: 390, height: 844 }, isMobile: true, hasTouch: true })
  const problems = []
  watch(page, problems)
  page.setDefaultTimeout(180_000)
  const tap = (name) => page.getByRole('button', { name, exact: true }).click()
  await page.goto(link)
  await tap('Get my API key')
  await tap('Open OllamaMax')
  await page.getByText('Connected to studio').waitFor({ state: 'attached' })
  await page.getByRole('link', { name: 'Nodes', exact: true }).click()
  await page.getByText('Add a node').waitFor() // only admins see this
  await page.getByRole('link', { name: 'Chat' }).click()
  await page.getByLabel('Message').fill('Tell me a story.')
  console.log('step: open')

  while (!existsSync('ask')) await pause(50)
  await tap('Send')
  await page.getByText('small village').waitFor()
  console.log('step: streaming')

  const response = page.locator('.a:not(.on)')
  await response.waitFor()
  if (shots) await page.screenshot({ path: `${shots}/tour.png`, fullPage: true })
  const text = await response.evaluate((element) => {
    const copy = element.cloneNode(true)
    for (const aside of copy.querySelectorAll('.margin, .thoughts')) aside.remove()
    return copy.textContent
  })
  assert.equal(words(text), words(story))
  assert.ok(await page.locator('.seam').count(), 'the response had ended before the plug was pulled')
  await page.getByText(/Connected to (tower|mini)/).waitFor({ state: 'attached' })
  assert.deepEqual(problems, [])
} finally {
  await browser.close()
}
