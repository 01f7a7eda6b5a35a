rules:
  unpinned-uses:
    config:
      # These actions are not pinned by hash yet: see "Before the first release" in docs/internals/releasing.md. Any other must be.
      policies:
        actions/attest-build-provenance: ref-pin
        actions/cache: ref-pin
        actions/checkout: ref-pin
        actions/deploy-pages: ref-pin
        actions/download-artifact: ref-pin
        actions/upload-artifact: ref-pin
        actions/upload-pages-artifact: ref-pin
        mamba-org/setup-micromamba: ref-pin
        pypa/gh-action-pypi-publish: ref-pin
        "*": hash-pin
