# Only the linters in this list run. nilerr is not used, since it only reports functions that
# correctly return nil because their context has ended.
version: "2"
run:
  timeout: 20m
issues:
  max-issues-per-linter: 0
  max-same-issues: 0
linters:
  default: none
  enable:
    - asciicheck      # only ASCII letters in identifiers
    - bodyclose       # HTTP bodies are closed
    - copyloopvar
    - durationcheck   # no duration * duration
    - errcheck
    - errorlint       # errors.Is and %w, never ==
    - forbidigo
    - gocheckcompilerdirectives
    - gocritic        # only the rules in hack/lint_rules.go
    - govet
    - ineffassign
    - lll
    - makezero
    - misspell
    - nolintlint
    - reassign
    - revive
    - sloglint
    - staticcheck
    - unconvert
    - unused
    - usestdlibvars
    - wastedassign
  settings:
    errcheck:
      check-blank: true # see the exclusions
      exclude-functions:
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        - io.WriteString
        # These fail only for a flag that the command does not have.
        - (*github.com/spf13/cobra.Command).MarkFlagDirname
        - (*github.com/spf13/cobra.Command).MarkFlagFilename
        - (*github.com/spf13/cobra.Command).MarkFlagRequired
        - (*github.com/spf13/cobra.Command).MarkPersistentFlagDirname
        - (*github.com/spf13/cobra.Command).MarkPersistentFlagFilename
        - (*github.com/spf13/cobra.Command).RegisterFlagCompletionFunc
        - (*github.com/spf13/pflag.FlagSet).GetBool
        - (*github.com/spf13/pflag.FlagSet).GetString
        - (*github.com/spf13/pflag.FlagSet).MarkHidden
        - (*github.com/spf13/pflag.FlagSet).SetAnnotation
        # It only writes to the terminal.
        - (*github.com/spf13/cobra.Command).Help
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^time\.Sleep$
          msg: wait for a condition, or for a timer together with the context
        - pattern: ^net\.(IP|IPNet|ParseIP|ParseCIDR)$
          pkg: ^net$
          msg: use net/netip; if a library needs net.IP, convert there, and give the reason
        - pattern: ^slog\.(Debug|Info|Warn|Error)$
          msg: take a *slog.Logger
    gocritic:
      disable-all: true
      enabled-checks: [ruleguard]
      settings:
        ruleguard:
          rules: ${config-path}/hack/lint_rules.go
          failOn: all
    govet:
      enable: [nilness, unusedwrite]
    lll:
      line-length: 140
    misspell:
      locale: UK
      ignore-rules: [color, colors, serialize, normalize, synchronize, license, neighbor, artifact, behavior]
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      rules:
        - name: blank-imports
        - name: context-as-argument
        - name: dot-imports
        - name: error-return
        - name: error-strings
        - name: errorf
        - name: exported
          arguments: [disableChecksOnVariables, disableChecksOnConstants]
        - name: package-comments
        - name: receiver-naming
        - name: unexported-return
    staticcheck:
      # ST1005 is off, since errors may begin with the name of a setting.
      checks: [all, "-ST1000", "-ST1003", "-ST1005", "-ST1020", "-ST1021", "-ST1022", "-QF*"]
    sloglint:
      no-global: all
      static-msg: true
      no-mixed-args: true
  exclusions:
    generated: strict
    rules:
      # These files use netlink and net.Interface, which have addresses as net.IP.
      - path: ^dataplane/.*\.go$
        linters: [forbidigo]
        text: "net\\.IP|`IP`"
      # Users' kustomizations have the fields that kustomize has deprecated.
      - path: ^internal/gitops/
        linters: [staticcheck]
        text: "SA1019: .*types\\.Kustomization\\)"
      # Errors of Close are checked only where data can be lost. Reviewers check that.
      - linters: [errcheck]
        text: "[cC]lose. is not checked"
      # An error that is assigned to _ needs its reason on the same line. Tools and test kits need none.
      - linters: [errcheck]
        source: '\b_\b[^=]*= .* // \S'
      # The first result of errors.AsType is the error that the caller already has.
      - linters: [errcheck]
        source: '_, \w+ := errors\.AsType\['
      - path: ^(test|hack|internal/testkit)/
        linters: [errcheck]
        source: '\b_\b[^=]*= '
      - path: _test\.go
        linters: [errcheck, revive, forbidigo, errorlint, makezero, unconvert]
formatters:
  enable: [gofmt]
