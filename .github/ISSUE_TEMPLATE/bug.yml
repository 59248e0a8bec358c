name: Bug
description: Duolog fails, or a client or tool behaves differently than with Kafka or RocketMQ.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: Do not report a vulnerability here. Follow the policy on this repository's Security tab.
  - type: textarea
    id: behaviour
    attributes:
      label: What happened, and what did you expect?
      description: If you have tried the same with Kafka or RocketMQ, add its version and its result.
    validations: { required: true }
  - type: textarea
    id: steps
    attributes:
      label: Steps to reproduce
      description: If possible, start from `duolog dev --temporary`. For a simulation or chaos run, give the command and the seed.
    validations: { required: true }
  - type: textarea
    id: versions
    attributes:
      label: Versions and setup
      description: The output of `duolog --version`, the client and its version, the number of nodes, and the topic's durability mode.
    validations: { required: true }
  - type: textarea
    id: diagnostics
    attributes:
      label: Logs
      description: You can attach the archive of `duolog debug bundle`. It names hosts, topics and users, so read it first.
