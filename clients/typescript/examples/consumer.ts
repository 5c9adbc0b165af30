// Adds each order's amount to the revenue once.

import { txn } from 'quorate';
import { clientFromEnv } from 'quorate/node';

const shop = clientFromEnv().keyspace();
const billing = shop.consumer({ group: 'billing', stream: 'orders' });
for (;;) {
  const delivery = await billing.poll({ waitMs: 0 });
  if (!delivery) break;
  const total = delivery.records.reduce((sum, record) => sum + BigInt(record.text), 0n);
  await billing.transact(delivery, { then: [txn.increment('revenue', total)] });
}
console.log('revenue:', (await shop.get('revenue')).text);
