// The types of testing.mjs. SPDX-License-Identifier: Apache-2.0

import type { AnyEvents, Quorate } from "./quorate.mjs";

export interface TestNode<E = AnyEvents> {
  client: Quorate<E>;
  /** The address of the HTTP API. */
  url: string;
  /** The address for the commands of quorate, as in their flag --server. */
  server: string;
  /** Creates a store, and returns its name. Default: a name of its own. */
  createStore(name?: string): Promise<string>;
  /** Ends the node, and deletes its files. That also happens when the process exits. */
  stop(): Promise<void>;
}

/** Starts a node with ports and files of its own. The program is bin, QUORATE_BIN, or quorate in the PATH. */
export function startQuorate<E = AnyEvents>(options?: { bin?: string }): Promise<TestNode<E>>;
