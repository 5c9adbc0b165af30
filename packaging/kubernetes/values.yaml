# The values of quorate.yaml. This command generates it, with helm and PyYAML:
#   UPDATE=1 python3 verify/process/deployment/helm/rendering.py target/debug/quorate --only manifest
plainManifest: true
image: quorate:local
apis: { redis: false, kafka: false }
certManager: { enabled: false }
