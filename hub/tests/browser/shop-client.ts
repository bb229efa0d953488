// A client of `examples/shop`. `typescript.mjs` generates `shop-api.ts` from the shop's OpenAPI document.
import createClient, { type Client } from 'openapi-fetch';
import type { paths } from './shop-api.js';

export const connect = (baseUrl: string, token: string) =>
  createClient<paths>({ baseUrl, headers: { authorization: `Bearer ${token}` } });

const child = (id: string) => ({ path: { id } });

type Bare<Reply> = Reply extends { Ok: infer Value } ? Value : Reply extends { Err: unknown } ? never : Reply;

/** The value of a reply. A route without statuses wraps its value in `Ok`. */
function value<Reply>({ data, error }: { data?: Reply; error?: unknown }) {
  if (typeof data !== 'object' || data === null || 'Err' in data) throw new Error(JSON.stringify(error ?? data));
  return ('Ok' in data ? data.Ok : data) as Bare<Reply>;
}

export async function restock(shop: Client<paths>, item: string, stock: number, cents: number) {
  const { error } = await shop.POST('/v1/item/{id}/call/add', { params: child(item), body: { stock, cents } });
  if (error) throw new Error(error.error.message);
}

export async function place(shop: Client<paths>, id: string, item: string, count: number) {
  const params = { ...child(id), header: { 'Idempotency-Key': id } };
  const { error } = await shop.POST('/v1/order/{id}/call/place', { params, body: { item, count, card: 'good' } });
  if (error) throw new Error(error.error.message);
}

/** The price of an order, once it is paid. */
export async function paid(shop: Client<paths>, id: string): Promise<number | undefined> {
  const order = value(await shop.POST('/v1/order/{id}/query/show', { params: child(id) }));
  return order.status === 'Paid' ? order.cents : undefined;
}

/** Never runs. The compilation fails if one of these mistakes goes unnoticed. */
export async function mistakes(shop: Client<paths>) {
  const params = child('o1');
  // @ts-expect-error The field is `count`.
  await shop.POST('/v1/order/{id}/call/place', { params, body: { item: 'tea', amount: 1, card: 'good' } });
  // @ts-expect-error The count is a number.
  await shop.POST('/v1/order/{id}/call/place', { params, body: { item: 'tea', count: '1', card: 'good' } });
  // @ts-expect-error Only the shop itself can report a charge.
  await shop.POST('/v1/order/{id}/call/charged', { params });
  const order = value(await shop.POST('/v1/order/{id}/query/show', { params }));
  // @ts-expect-error The field is `cents`.
  console.log(order.price);
  // @ts-expect-error No order has this status.
  console.log(order.status === 'Shipped');
}
