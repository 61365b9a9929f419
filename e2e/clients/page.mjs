// Uses the page as a person does, in a real browser beside a cluster of real nodes. Prints what it measured.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { compute, eventually, expect, launch } from './browser.mjs'
import { expectNoFlaws } from './checks.mjs'

const { LINK: link, QUIET: quiet } = process.env // quiet: nothing else runs on the machine
const nodes = JSON.parse(process.env.NODES) // name: process id
const fourth = JSON.parse(process.env.FOURTH) // command and arguments of one more node, to which --join TOKEN is added
const browser = await launch()
const context = await browser.newContext({ viewport: { width: 1440, height: 900 }, permissions: ['clipboard-read', 'clipboard-write'] })
let child

try {
  const page = await context.newPage(), problems = []
  page.on('console', (m) => m.type() === 'error' && problems.push(m.text()))
  page.on('pageerror', (error) => problems.push(error.stack))
  const view = async (name) => {
    await page.evaluate((name) => { location.hash = '#/' + name }, name)
    await page.locator(`main.v-${name.split('/')[0] || 'overview'} > :not(h1)`).first().waitFor({ state: 'attached' })
  }
  const text = (what) => page.getByText(what).first().waitFor()
  const check = (what) => expectNoFlaws(page, what)

  // The first look: soon there, and small.
  await page.goto(link)
  await text(/The cluster (is healthy|has \d+ problems? to fix)\./) // the test's disk may be almost full
  await expect(page, 'the code stays in the address').not.toHaveURL(/omx_/)
  await page.waitForFunction(() => performance.getEntriesByName('first-contentful-paint').length) // reported only after the frame is on the screen
  const paint = await compute(page, () => performance.getEntriesByName('first-contentful-paint')[0].startTime)
  const bytes = await compute(page, () => {
    // The page loads the other views as soon as the first one is drawn.
    const files = [...performance.getEntriesByType('resource'), ...performance.getEntriesByType('navigation')]
    const ahead = Math.min(...files.filter((e) => /\/(chat|models|requests|logs|node)\.(js|css)$/.test(e.name)).map((e) => e.startTime))
    return files.filter((e) => e.startTime < ahead).reduce((sum, e) => sum + e.encodedBodySize, 0)
  })
  assert((!quiet || paint < 1000) && bytes < 150_000, `first paint after ${paint} ms, ${bytes} bytes`)
  await page.reload() // still signed in
  await text('Sign out')

  // The links between the machines: all have a round trip, and those that were measured have a speed.
  await view('nodes')
  await page.locator('.links td', { hasText: /\d ms.*direct/ }).nth(5).waitFor()
  await page.locator('.links td', { hasText: /\d [kM]B\/s/ }).nth(3).waitFor()

  // Every view, wide in light colours and on a phone in dark ones.
  for (const [colorScheme, width] of [['light', 1440], ['dark', 390]]) {
    await page.emulateMedia({ colorScheme })
    await page.setViewportSize({ width, height: 900 })
    for (const name of ['', 'nodes', 'nodes/studio', 'models', 'requests', 'faults', 'chat']) { await view(name); await check(`${colorScheme} ${width} ${name}`) }
  }
  await page.emulateMedia({ colorScheme: 'light' })
  await page.setViewportSize({ width: 1440, height: 900 })

  // A caller that calls itself HTML is shown as text.
  const evil = new AbortController()
  fetch(new URL('/api/generate', link), { method: 'POST', signal: evil.signal, headers: { 'User-Agent': '<img/src=x/onerror=alert(1)>' }, body: JSON.stringify({ model: 'story', prompt: 'Hello' }) }).then((r) => r.text()).catch(() => {})
  await view('requests')
  await text('<img')
  evil.abort()

  // Who has no mouse skips the navigation, and stays in the view.
  await view('models')
  await page.locator('.skip').press('Enter')
  await expect(page).toHaveTitle('Models · OllamaMax')

  // A model is fetched, to two machines.
  await page.getByLabel('Pull a model').fill('deep')
  await page.getByRole('button', { name: 'Pull', exact: true }).click()
  await page.locator('tr', { hasText: 'deep' }).getByText('2 of 2').waitFor()

  // The owner lends memory.
  await view('nodes/studio')
  await page.getByRole('button', { name: 'Edit Memory lent to split models' }).click()
  await page.getByLabel('Memory in GiB').fill('1')
  await page.getByRole('button', { name: 'Lend', exact: true }).click()
  await page.locator('.rows > div', { hasText: 'Memory lent' }).getByText('1 GiB').waitFor()

  // The owner protects the machine's disk.
  await page.getByRole('button', { name: 'Edit Minimum free disk space' }).click()
  await page.getByLabel('Free space').fill('2')
  await page.getByLabel('Unit').selectOption('MB')
  await page.getByRole('button', { name: 'Save', exact: true }).click()
  await page.locator('.rows > div', { hasText: 'Minimum free disk space' }).getByText('2 MB').waitFor()
  for (const name of ['Manage models manually', 'Share models with devices']) {
    for (const isOn of ['true', 'false']) {
      const control = page.getByRole('switch', { name })
      await control.click()
      await expect(control).toHaveAttribute('aria-checked', isOn)
    }
  }

  // An owner reserves a node, and gives it back.
  await page.evaluate(() => { location.hash = '#/nodes/desk' })
  await page.getByRole('button', { name: 'Reserve…' }).click()
  await page.getByRole('button', { name: 'Reserve node' }).click()
  await page.getByText('reserved until').waitFor()
  await page.getByRole('button', { name: 'End reservation' }).click()
  await page.getByRole('button', { name: 'Reserve…' }).waitFor()

  // A node is drained, which serves this page: others answer.
  await view('nodes')
  await page.locator('tr', { hasText: 'studio' }).getByRole('button', { name: 'Drain' }).click()
  await page.getByRole('button', { name: 'Drain node' }).click()
  await page.locator('tr', { hasText: 'studio' }).getByText('Drained').waitFor()

  // One is added.
  await page.locator('.join').getByText('On Windows, double-click ollamamax.exe and paste the same line').waitFor()
  await page.getByRole('button', { name: 'Copy' }).click()
  await page.waitForFunction(() => /omx1-\w{20}.* sudo /.test(document.querySelector('.join code').textContent))
  const token = (await page.locator('.join code').textContent()).match(/omx1-[\w-]+/)[0]
  child = spawn(fourth[0], [...fourth.slice(1), '--join', token], { stdio: 'ignore' })
  await page.locator('.nodes tr', { hasText: 'attic' }).waitFor()

  // The machine that writes is killed: the sentence goes on.
  await view('chat')
  await page.getByLabel('Model').selectOption('story')
  const answer = page.locator('.a').last()
  const length = async () => (await answer.locator('p').allTextContents()).join('').length

  // The story's 150 tokens take a few seconds, and a busy browser can lag by more. So the node says whether enough of them are left.
  let writer, had
  for (let attempt = 1; ; attempt++) {
    await page.getByLabel('Message').fill('Tell me a story.')
    await page.keyboard.press('Enter')
    await expect.poll(length, { intervals: [50] }).toBeGreaterThanOrEqual(60)
    await eventually(async () => {
      writer = (await page.locator('.by').last().locator('b').first().textContent()).trim()
      assert(writer !== 'studio' && nodes[writer], `${writer} writes`)
    })
    had = await length()

    const { requests } = await (await fetch(new URL('/api/v1/requests', link))).json()
    if (requests?.some((r) => r.node === writer && r.state === 'running' && r.pieces < 100)) break
    assert(attempt < 10, `got ${JSON.stringify(requests)}, want a response that is shown long before its end`)
    await page.getByRole('button', { name: 'New chat' }).click()
  }

  process.kill(nodes[writer], 'SIGKILL')
  await page.getByText('first token after').waitFor()
  await answer.locator('.seam').waitFor()
  await expect(page.locator('.by').last()).toHaveText(new RegExp(`^${writer}, then \\w+$`), { useInnerText: true })
  await expect.poll(length, 'nothing came after the death').toBeGreaterThan(had)

  // It is on the first screen within two seconds; here measured from another page that was open.
  await view('')
  await text('stopped responding')
  await view('faults')
  await page.locator('.incident', { hasText: writer + ' stopped responding' }).getByText('What you can do').waitFor()
  await check('faults')
  await view('requests')
  await text(`resumed after ${writer} failed`)
  await view('')
  const other = await context.newPage()
  other.on('pageerror', (error) => problems.push(error.stack))
  await other.goto(new URL('/', link).href)
  await other.getByText('stopped responding').waitFor()
  const next = Object.keys(nodes).find((n) => n !== writer && n !== 'studio'), at = Date.now()
  process.kill(nodes[next], 'SIGKILL')
  await other.locator('.machine', { hasText: next }).getByText('Unreachable').waitFor()
  const seen = Date.now() - at
  assert(!quiet || seen < 2000, `a dead machine was seen after ${seen} ms`)

  assert.deepEqual(problems, [])
  console.log(`first paint after ${Math.round(paint)} ms, ${Math.round(bytes / 1000)} kB; a dead machine was seen after ${seen} ms`)
} finally {
  child?.kill()
  await browser.close()
}
