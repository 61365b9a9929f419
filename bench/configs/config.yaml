p2p: {mdns: false}
{{if .Unlimited}}engine: {slots: 4096}{{end}}
