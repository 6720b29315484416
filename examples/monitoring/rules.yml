groups:
  - name: self-test
    rules:
      - alert: Watchdog
        expr: vector(1)
