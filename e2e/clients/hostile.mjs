// A web page that means harm, in a real browser beside a node. It tries every route in every way that a page has, from a foreign origin and from a
// name that its network points at this machine (DNS rebinding), and prints what answered.
import { launch } from './browser.mjs'

const { NODE_URL: node } = process.env
const routes = JSON.parse(process.env.ROUTES)
const port = new URL(node).port
const browser = await launch('--host-resolver-rules=MAP * 127.0.0.1', '--disable-features=LocalNetworkAccessChecks,BlockInsecurePrivateNetworkRequests')

// attack runs in the page.
const attack = async ({ at, routes }) => {
  const through = []
  await Promise.all(routes.map(async ([method, path]) => {
    const body = method === 'GET' || method === 'HEAD' ? undefined : '{"ttl":"30d","user":"evil","role":"administrator"}'
    for (const mode of ['cors', 'no-cors', 'same-origin']) {
      for (const type of body ? ['text/plain', 'application/json'] : ['']) {
        try {
          const answer = await fetch(at + path, { method, mode, body, headers: body && { 'Content-Type': type }, credentials: 'include' })
          if (answer.ok) through.push(`${method} ${path} ${mode} ${type}: ${answer.status}`)
        } catch { /* the browser or the node has refused it */ }
      }
    }
  }))
  return through
}

try {
  const through = []
  for (const origin of ['http://evil.example', `http://evil.local:${port}`, `http://evil.internal:${port}`]) {
    const page = await browser.newPage()
    await page.route(`${origin}/evil`, (route) => route.fulfill({ contentType: 'text/html', body: '<title>evil</title>' }))
    await page.goto(`${origin}/evil`)
    for (const at of [node, `http://${new URL(origin).hostname}:${port}`]) {
      through.push(...(await page.evaluate(attack, { at, routes })).map((line) => `${origin} to ${at}: ${line}`))
    }
    await page.close()
  }
  console.log(through.join('\n'))
} finally {
  await browser.close()
}
