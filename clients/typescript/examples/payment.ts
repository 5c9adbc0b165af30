// Charges an order once. Arguments: order, account, amount.

import { type Keyspace, txn } from 'quorate';
import { clientFromEnv } from 'quorate/node';

async function charge(bank: Keyspace, order: string, account: string, amount: bigint): Promise<string> {
  if (amount <= 0n) return 'declined';
  const [funds, paid] = [`balance/${account}`, `paid/${order}`];
  const done = await bank.transact({
    when: [txn.absent(paid), txn.atLeast(funds, amount)],
    then: [txn.increment(funds, -amount), txn.put(paid, String(amount))],
  });
  return done.succeeded || (await bank.get(paid)).exists ? 'paid' : 'declined';
}

const [order = '', account = '', amount = '0'] = process.argv.slice(2);
console.log(await charge(clientFromEnv().keyspace(), order, account, BigInt(amount)));
