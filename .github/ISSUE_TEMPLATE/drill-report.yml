name: Drill report
description: Send the result of `quorate check --drill`, whether it passed or failed.
title: "Drill report: "
body:
  - type: textarea
    id: report
    attributes:
      label: Report
      description: >-
        Run `npx quorate check --deep --drill --json > drill.json`, and paste that file. It has no tokens,
        addresses or data of your tenants. The messages in your terminal may have addresses, so leave them out.
      render: json
    validations:
      required: true
  - type: dropdown
    id: platform
    attributes:
      label: Platform
      options:
        - Cloudflare, free plan
        - Cloudflare, paid plan
        - Self-hosted
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Deployed version
      description: The report has only the version of the command.
  - type: input
    id: location
    attributes:
      label: Where did you run the command?
      description: A country or region is enough. The latencies depend on it.
  - type: textarea
    id: notes
    attributes:
      label: Anything else?
      description: For example, a step of the manual that failed, or a redeployment during the drill.
