name: Hardware report
description: Tell us how OllamaMax runs on your GPU, Mac, Windows PC or Docker, even if everything works.
body:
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
