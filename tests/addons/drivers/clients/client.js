// The drivers of Node.js. tests/addons/drivers/programs.py says what a client does.
const address = process.env.ADDRESS
let idleError

const drivers = {
  'node-postgres'() {
    const pool = new (require('pg').Pool)({ connectionString: address })
    pool.on('error', error => { idleError = error }) // without a listener, the end of an idle session ends the process
    return async token => (await pool.query('SELECT attempt($1)', [token])).rows[0].attempt
  },
  'postgres.js'() {
    const module = require('postgres')
    const sql = (module.default ?? module)(address)
    return async token => (await sql`SELECT attempt(${token})`)[0].attempt
  },
  prisma() {
    const adapter = new (require('@prisma/adapter-pg').PrismaPg)({ connectionString: address })
    const prisma = new (require('prisma-client').PrismaClient)({ adapter })
    return async token => (await prisma.$queryRaw`SELECT attempt(${token})`)[0].attempt
  },
}

async function main() {
  const attempt = drivers[process.argv[2]]()
  for await (const token of require('readline').createInterface({ input: process.stdin })) {
    try {
      const error = idleError
      idleError = undefined
      if (error) throw error
      console.log('ok', await attempt(token))
    } catch (error) {
      console.log('error', JSON.stringify(String(error)))
    }
  }
  process.exit()
}

main()
