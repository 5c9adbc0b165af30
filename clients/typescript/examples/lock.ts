// Adds a line to a report under a lock. Argument: the line.

import { clientFromEnv } from 'quorate/node';

const office = clientFromEnv().keyspace();
await office.withLock('nightly', async (lock) => {
  const report = await lock.keyspace.get('report');
  await lock.keyspace.put('report', `${report.text ?? ''}${process.argv[2]}\n`);
  console.log(`written with token ${lock.token}`);
});
