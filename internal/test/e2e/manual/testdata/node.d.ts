// Stands in for the package @types/node, which the tutorial installs from a registry.
declare var process: { env: Record<string, string | undefined> };
declare class Buffer { static from(text: string): Buffer; toString(encoding: "base64url"): string }
declare module "node:crypto" { function sign(algorithm: null, data: Buffer, key: Buffer): Buffer }
declare module "node:fs" { function readFileSync(path: string): Buffer }
declare module "node:assert/strict" { function equal<T>(got: T, want: T): void }
declare module "node:test" { function test(name: string, body: () => Promise<void>): void }
declare module "node:http" {
  interface Response { writeHead(status: number, headers?: Record<string, string>): this; end(text: string): void }
  function createServer(serve: (request: { method?: string; url?: string }, response: Response) => void):
    { listen(port: number, host: string): void };
}
