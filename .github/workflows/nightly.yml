# A seventh of `make matrix` each night, so that a week runs every test. Publishes nothing, and needs no secret.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      day:
        description: The piece, from 1 (Monday) to 7
        type: choice
        options: ["1", "2", "3", "4", "5", "6", "7"]

permissions:
  contents: read

jobs:
  matrix:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests read the released versions from the history
          persist-credentials: false
      - name: Make room for the images
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup /opt/hostedtoolcache/CodeQL
      - run: .ci/in-debian .ci/matrix "${DAY:-$(date --utc +%u)}"
        env:
          DAY: ${{ inputs.day }}
