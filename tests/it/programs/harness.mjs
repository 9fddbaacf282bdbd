// What the programs for Node.js share. A file of them is run with the folder of their packages, the port of a server and,
// optionally, the programs to run.

import { registerHooks } from 'node:module'
import { pathToFileURL } from 'node:url'

export const [folder, port, ...chosen] = process.argv.slice(2)
export const url = `redis://127.0.0.1:${port}`
// What this file imports from now on comes from that folder.
const parentURL = pathToFileURL(`${folder}/`).href
registerHooks({
  resolve: (name, context, next) => next(name, context.parentURL === import.meta.url ? { ...context, parentURL } : context)
})
export const load = name => import(name)
// Packages of the old kind have their default below that of the new one.
export const loadDefault = async name => {
  const { default: first } = await load(name)
  return first.default ?? first
}
export const listen = server => new Promise(done => server.listen(0, '127.0.0.1', () => done(server.address().port)))

export async function ioredis () {
  const { Redis } = await load('ioredis')
  return new Redis(url)
}

// Calls `what` until it returns something true, and returns that.
export async function waitFor (what) {
  for (;;) {
    const found = await what()
    if (found) return found
    await new Promise(done => setTimeout(done, 50))
  }
}

// Runs the programs, then ends the process with all its connections.
export async function run (programs) {
  for (const name of chosen.length > 0 ? chosen : Object.keys(programs)) {
    const patience = setTimeout(() => { throw new Error(`${name} hangs`) }, process.env.RINGRAFT_LONG ? 400000 : 120000)
    await programs[name]()
    clearTimeout(patience)
    console.log(name, 'works')
  }
  console.log('all good')
  process.exit(0)
}
