// Package nodetls provides TLS between nodes and at their listeners: configurations from a shared
// secret or from files, certificates that are replaced while a node runs, and connections with or
// without TLS while a cluster switches over.
//
// A Link describes the connection between two nodes. With a shared secret, every node derives the
// same certificate authority and issues itself a certificate at startup, so there are no files to
// distribute and nothing to renew. Anyone who has the secret can act as any node. With the
// operator's own authority, a certificate that names a node (quorate:node:<name>) is valid for that
// node only.
package nodetls
