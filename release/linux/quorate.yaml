# Settings of this Quorate node. Each key is a flag: quorate server --help lists all of them.
# They are read at start. After a change: sudo systemctl restart quorate
#
# As it stands, this file makes a cluster of one node, which only this machine reaches.
# For a cluster of several nodes, edit it on each of them BEFORE their first start.

# Unique in the cluster. It cannot be changed after the first start.
name: n1

# All that the node keeps. Another directory must be allowed in the unit: ReadWritePaths=DIR.
data: /var/lib/quorate

# How many nodes form the cluster. Leave it out on a node that joins a cluster that exists.
#expect: 3

# The other nodes.
#join: [10.0.0.2, 10.0.0.3]

# Where clients connect (port 4222), and where other nodes do (6222 and 7222).
#listen: 10.0.0.1
#cluster-listen: 10.0.0.1
#raft-listen: 10.0.0.1

# The web page, /healthz, /readyz and /metrics.
#http: 127.0.0.1:8222

# The HTTP API for clients. It is off unless you name an address.
#api-listen: 10.0.0.1:5222

# The public key that quorate auth init prints; the same on all nodes. A cluster that is formed
# without one lets every client read and write everything.
#admin: PUBLIC_KEY

# TLS between nodes: a file from quorate auth secret; the same on all nodes.
# The user quorate must be able to read this file and the next two.
#cluster-secret: /etc/quorate/cluster.secret

# TLS for clients. After a renewal: sudo systemctl reload quorate
#tls-cert: /etc/quorate/node.crt
#tls-key: /etc/quorate/node.key

# With less free room than this on the data disk, appends are refused.
#disk-reserve: 512MiB

# debug, info, warn or error; text or json. To read the log: journalctl -u quorate
#log-level: info
#log-format: text
