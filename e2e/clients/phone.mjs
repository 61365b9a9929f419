// A phone that knows the name ollamamax.local and a key. It finds the name by mDNS, asks one address after the other, gives each a second to
// connect, and prints the address and the machine that wrote the answer. Without a MODEL it only asks for the list of models.
import dgram from 'node:dgram'
import http from 'node:http'
import { patience } from './patience.mjs'

const group = '224.0.0.251'

// lookUp returns the addresses of a name: all that came within a moment of the first answer.
function lookUp(name) {
  const labels = name.split('.').flatMap((label) => [label.length, ...Buffer.from(label)])
  const question = Buffer.from([0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, ...labels, 0, 0, 1, 0, 1])
  const socket = dgram.createSocket({ type: 'udp4', reuseAddr: true })
  const send = () => socket.send(question, 5353, group)
  let repeating
  return new Promise((resolve, reject) => {
    const found = new Set()
    const limit = setTimeout(() => reject(new Error(`nobody answers for ${name}`)), patience)
    socket.on('message', (m) => {
      if (!(m[2] & 0x80)) return // a question
      let at = 12
      const skipName = () => {
        while (m[at] !== 0 && m[at] < 0xc0) at += m[at] + 1
        at += m[at] === 0 ? 1 : 2
      }
      for (let answers = m.readUInt16BE(6); answers > 0; answers--) {
        skipName()
        const [type, seconds, length] = [m.readUInt16BE(at), m.readUInt32BE(at + 4), m.readUInt16BE(at + 8)]
        at += 10 + length
        const address = m.subarray(at - length, at).join('.')
        if (type === 1 && seconds > 0) found.add(address)
        if (type === 1 && seconds === 0) found.delete(address)
      }
      if (found.size > 0) {
        clearTimeout(limit)
        setTimeout(() => resolve([...found]), 200)
      }
    })
    socket.bind(5353, () => {
      socket.addMembership(group)
      send()
      repeating = setInterval(send, 1000)
    })
  }).finally(() => {
    clearInterval(repeating)
    socket.close()
  })
}

const { KEY: key, MODEL: model, FIRST: first } = process.env // FIRST is the address that it used last

function ask(host) {
  const [method, path] = model ? ['POST', '/api/generate'] : ['GET', '/api/tags']
  return new Promise((resolve, reject) => {
    const request = http.request({ host, port: 11435, path, method, headers: { Authorization: `Bearer ${key}` } }, (answer) => {
      answer.resume().on('end', () => (answer.statusCode === 200 ? resolve(answer.headers['x-ollamamax-node'] ?? 'list') : reject(new Error(`${host}: ${answer.statusCode}`))))
    })

    // After a stall, timers run before the news that the socket has connected. setImmediate runs after it.
    const giveUp = () => request.socket.connecting && request.destroy(new Error(`${host} does not answer`))
    const limit = setTimeout(() => setImmediate(giveUp), 1000)
    request.on('socket', (socket) => socket.on('connect', () => clearTimeout(limit)))
    request.on('error', reject)
    request.end(model && JSON.stringify({ model, prompt: 'Hello', stream: false }))
  })
}

const addresses = (await lookUp('ollamamax.local')).sort((a, b) => (b === first) - (a === first))
let problem
for (const address of addresses) {
  try {
    console.log(`${address} ${await ask(address)} ${addresses.length}`)
    process.exit(0)
  } catch (error) {
    problem = error
  }
}
throw problem
