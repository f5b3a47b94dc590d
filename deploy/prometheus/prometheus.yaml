# A Prometheus for one Quorate cluster. Write the --http addresses of your nodes into targets. The
# alerts want the job to be named quorate; several clusters are told apart by the label cluster.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files:
  - rules.yaml
scrape_configs:
  - job_name: quorate
    # Where the cluster requires users, /metrics takes a token, or answers 401. This prints one, which
    # belongs into the file: quorate auth add prometheus --role monitor --token
    #authorization: {credentials_file: quorate.token}
    # Where nodes were started with --tls-cert; ca_file is the authority that has signed it.
    #scheme: https
    #tls_config: {ca_file: ca.pem}
    static_configs:
      - targets: ["n1.example.com:8222", "n2.example.com:8222", "n3.example.com:8222"]
        labels: {cluster: main}
