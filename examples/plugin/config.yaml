profiles:
  - name: default
    plugins:
      Maintenance:
        arguments:
          exemptNamespaces: [kube-system]
