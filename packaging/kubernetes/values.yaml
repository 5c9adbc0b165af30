# The values from which `UPDATE=1 .ci/run chart` generates quorate.yaml.
plainManifest: true
insecure: true
image: quorate:local
apis: { redis: false, kafka: false }
certManager: { enabled: false }
