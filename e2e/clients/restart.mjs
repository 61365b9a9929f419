// Restarts a node while its owner looks at Requests.
import { spawn } from 'node:child_process'
import { setTimeout as pause } from 'node:timers/promises'
import { launch } from './browser.mjs'

const { LINK: link } = process.env
const again = JSON.parse(process.env.AGAIN), pid = Number(process.env.PID)
const browser = await launch()
const page = await browser.newPage()
let restarted

/** @returns {boolean} */
function nodeRuns() {
  try { return process.kill(pid, 0) } catch { return false }
}

try {
  await page.goto(link)
  await page.getByRole('link', { name: 'Requests', exact: true }).click()
  await page.getByText('No requests are running.').waitFor()
  await page.getByRole('button', { name: 'Sign out' }).waitFor()

  process.kill(pid, 'SIGKILL')
  while (nodeRuns()) await pause(20)
  restarted = spawn(again[0], again.slice(1), { stdio: 'ignore' })
  await page.getByRole('button', { name: 'Sign out' }).waitFor({ state: 'detached' })
  await page.getByText('To see the requests of all users').waitFor()
} catch (problem) {
  console.log(await page.locator('body').innerText())
  throw problem
} finally {
  restarted?.kill('SIGKILL')
  await browser.close()
}
