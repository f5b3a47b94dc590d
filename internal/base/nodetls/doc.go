// Package nodetls has what TLS between nodes and at their listeners takes: configurations from a
// shared secret or from files, certificates that are replaced under a running node, and connections
// that may come with TLS or without while a cluster changes over.
//
// A Link is what two nodes speak with each other. With a shared secret every node derives the same
// authority and issues itself a certificate at its start, so there are no files to hand out and
// nothing to renew. Whoever has the secret can act as any node. With an authority of one's own, a
// certificate that names a node (quorate:node:<name>) speaks for that node only.
package nodetls
