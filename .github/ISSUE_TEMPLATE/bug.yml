name: Bug report
description: Something does not work as the manual says.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: Do not describe a vulnerability here. SECURITY.md says how to report one privately.
  - type: textarea
    id: problem
    attributes:
      label: What happened?
      description: >-
        Say what you did, with which client and model, and what you expected. Remove API keys and tokens from what you paste.
    validations:
      required: true
  - type: textarea
    id: setup
    attributes:
      label: Versions and hardware
      description: >-
        Paste the output of `ollamamax version` and `ollama --version`. Name each node's operating system and GPU, and say how
        you installed OllamaMax.
    validations:
      required: true
  - type: textarea
    id: selftest
    attributes:
      label: Output of selftest
      description: >-
        Run `ollamamax selftest` on a node and paste its table, which names your nodes and a model. If it does not run, paste the error.
      render: text
    validations:
      required: true
  - type: textarea
    id: report
    attributes:
      label: Report
      description: >-
        Run `ollamamax report` on a node and drag its archive here. It leaves out prompts, API keys and tokens, and masks names and
        addresses. Attachments are public, so look through it first.
