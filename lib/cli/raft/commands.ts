import type { Command } from 'commander'
import type { ActionOf } from '../session.ts'

export function addServer(program: Command, action: ActionOf): void {
  const local = () => import('./serve.ts')
  const remote = () => import('./remote.ts')
  const withFolder = (command: Command): Command =>
    command
      .option('--data <folder>', 'where the records are (default: $ALONCE_DATA, or ./alonce-data)')
      .option('--name <name>', 'who this member is, for good (default: $ALONCE_NAME, or the host’s name)')
  withFolder(program.command('serve'))
    .description('run a server that keeps locks and operations on this machine’s disk')
    .option('--listen <address>', 'beyond loopback it needs $ALONCE_SECRET (default: 127.0.0.1:7420; in a cluster 0.0.0.0:7420)')
    .option('--members <addresses>', 'a:7420,b:7420,c:7420: all founders, the same on each')
    .option('--join <addresses>', 'instead: members of a cluster that exists')
    .option('--address <address>', 'where others reach this one (default: its entry in --members, or the host’s name)')
    .option('--tls-cert <file>', 'this member’s certificate; read again when it changes')
    .option('--tls-key <file>', 'its key')
    .option('--tls-ca <file>', 'the authority of all members’ certificates')
    .option('--election-timeout-ms <ms>', 'silence of the leader after which another is elected (default: 200)')
    .addHelpText('after', '\nEach option with a value can be a variable: ALONCE_MEMBERS, ALONCE_TLS_CERT, …')
    .option('--insecure', 'listen beyond loopback without a secret')
    .action(action(async (session, parsed) => (await local()).serve(session, parsed.opts())))
  program
    .command('status')
    .description('show how a server is, and end with status 1 if something is wrong')
    .action(action(async (session) => (await remote()).status(session)))
  program
    .command('backup <file>')
    .description('save the records of a running server')
    .action(action(async (session, parsed) => (await remote()).backup(session, parsed.processedArgs[0] as string)))
  withFolder(program.command('restore <file>'))
    .description('found a new cluster in an empty folder, with the records of a backup')
    .action(action(async (session, parsed) => (await local()).restore(session, parsed.processedArgs[0] as string, parsed.opts())))
}

export function addMembers(program: Command, action: ActionOf): void {
  const loaded = () => import('./members.ts')
  const change = action(async (session, parsed) =>
    (await loaded()).changeMember(session, parsed.processedArgs[0] as string, parsed.opts()),
  )
  const members = program.command('members').description('show or change the members of a cluster')
  members
    .command('ls', { isDefault: true })
    .description('list them')
    .action(action(async (session) => (await loaded()).listMembers(session)))
  members
    .command('remove <name>')
    .description('remove a member for good')
    .option('--yes', 'do not ask for confirmation')
    .action(change)
  members
    .command('replace <name>')
    .description('put another in a member’s place')
    .requiredOption('--by <address>', 'a server that was started with an empty folder')
    .option('--yes', 'do not ask for confirmation')
    .action(change)
  program
    .command('recover')
    .summary('go on with one member’s folder, when the majority is lost for good')
    .description(
      'When the majority is lost for good, this folder goes on alone, as a new cluster. Operations that it lacks can run again. Stop all members first, and never start the others with their old folders: they join again with empty ones. If a majority can come back, start it instead: then nothing is lost.',
    )
    .option('--data <folder>', 'the surviving member’s folder (default: $ALONCE_DATA, or ./alonce-data)')
    .requiredOption('--accept-loss', 'you know that acknowledged records may be missing')
    .action(action(async (session, parsed) => (await import('./serve.ts')).recover(session, parsed.opts())))
}
