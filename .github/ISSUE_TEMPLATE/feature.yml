name: Feature request
description: Duolog lacks something that you need.
labels: [enhancement]
body:
  - type: textarea
    id: problem
    attributes:
      label: What do you want to do, and what prevents it?
    validations: { required: true }
  - type: textarea
    id: proposal
    attributes:
      label: How could it work?
      description: If Kafka or RocketMQ has the feature, name its KIP, RIP, API or config.
