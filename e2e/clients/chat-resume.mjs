// Kills and restarts the node that serves the chat, in the middle of a response.
import { spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'
import { expect, launch } from './browser.mjs'

const { NODE_URL: url, KEY: key, DATA: data, SHOTS: shots } = process.env
const again = JSON.parse(process.env.AGAIN), closed = JSON.parse(process.env.CLOSED), pid = Number(process.env.PID)
const browser = await launch()
const page = await browser.newPage({ viewport: { width: 900, height: 500 } })
let restarted

/** @returns {boolean} */
function nodeRuns() {
  try { return process.kill(pid, 0) } catch { return false }
}

try {
  await page.goto(url + '/ui/#/chat')
  await page.getByLabel('Your key').fill(key)
  await page.keyboard.press('Enter')
  await page.getByLabel('Model').selectOption('m')
  await page.getByLabel('Message').fill('accident-0')
  await page.getByLabel('Message').press('Enter')
  await page.getByText('w4a').waitFor()
  while (!existsSync(data + '/ledger/limits.json')) await pause(20) // now the request counts, even after a crash

  // A rate limit delays the rest, and does not end the response.
  const limited = { status: 429, headers: { 'Retry-After': '1' }, json: { error: 'too many requests' } }
  await page.route('**/api/chat', (route) => route.fulfill(limited), { times: 1 })
  process.kill(pid, 'SIGKILL')
  while (nodeRuns()) await pause(20)
  restarted = spawn(again[0], again.slice(1), { stdio: 'ignore' })
  await page.getByRole('button', { name: 'Retry', exact: true }).waitFor()
  if (shots) await page.screenshot({ path: `${shots}/chat-${closed ? 'regenerated' : 'resumed'}.png` })

  const words = async () => (await page.locator('.a .text').textContent()).match(/w\d/g)?.join(' ')
  await expect.poll(words).toBe('w0 w1 w2 w3 w4 w5 w6 w7 w8')
  await expect(page.locator('.seam')).toHaveCount(closed ? 0 : 1)
  await expect(page.getByText('regenerated from the beginning')).toBeVisible({ visible: closed })
  // A continuation counts only the rest of the response.
  await expect(page.locator('.turn .foot')).toHaveText(closed ? /: \d+ tokens, / : /: first token after/)

  await page.getByRole('button', { name: 'Retry', exact: true }).click()
  await page.getByText('You have reached the daily quota').waitFor()
} catch (problem) {
  console.log(await page.locator('body').innerText())
  throw problem
} finally {
  restarted?.kill('SIGKILL')
  await browser.close()
}
