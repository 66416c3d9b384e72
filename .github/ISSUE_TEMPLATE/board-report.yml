name: Board report
description: Tell us how Bramble ran on a physical board, whether it worked or not.
title: "Board report: "
body:
  - type: markdown
    attributes:
      value: >
        Run the self-test from the node's page in the dashboard. If the board never appears, create an empty `selftest.txt`
        on the card's BRAMBLE drive, and give the board power for five minutes. Then read the card on your computer.
  - type: input
    id: hardware
    attributes:
      label: Board, card and power supply
      placeholder: Raspberry Pi 4 Model B with 4 GB, 32 GB A2 card, official 3 A supply
    validations:
      required: true
  - type: textarea
    id: report
    attributes:
      label: report.txt
      description: >
        Drag `report.txt` into this field. If the card has none, attach `status.txt` and a photo of the screen. Passwords and
        keys are redacted, but names and IP addresses are not, so read the file first.
    validations:
      required: true
  - type: textarea
    id: observations
    attributes:
      label: What you saw
      description: What did the LEDs and the screen show? Did you update the bootloader?
