{{- /* Combinations of values that cannot work, and that the schema cannot explain. Renders nothing. */ -}}
{{- if and (eq .Values.auth "none") (not .Values.tls.clientCertificates) (ne .Values.tls.mode "disabled") -}}
{{- fail "auth: none lets any client that reaches the port do everything: set tls.clientCertificates, or leave auth at kubernetes" -}}
{{- end -}}
{{- if and .Values.tls.clientCertificates (eq .Values.tls.mode "generated") -}}
{{- fail "tls.clientCertificates: the key of a generated CA is not kept, so it can sign none: set tls.mode to secret or certManager" -}}
{{- end -}}
{{- if eq .Values.driver "remote" -}}
{{- if or (eq .Values.role "reader") (eq .Values.tls.mode "disabled") .Values.tls.clientCertificates -}}
{{- fail "driver: remote calls the Service with a token: it needs role scheduler, and TLS without tls.clientCertificates" -}}
{{- end -}}
{{- if .Values.nodeNames -}}
{{- fail "driver: remote has Pods that need a scheduler: with nodeNames, leave driver at in-process" -}}
{{- end -}}
{{- end -}}
{{- if and .Values.metrics.tls (eq .Values.tls.mode "disabled") -}}
{{- fail "metrics.tls: needs a certificate, see tls.mode" -}}
{{- end -}}
{{- if ge (int .Values.preStopSleepSeconds) (int .Values.terminationGracePeriodSeconds) -}}
{{- fail "terminationGracePeriodSeconds: must exceed preStopSleepSeconds, or a leader is killed before it releases its Lease" -}}
{{- end -}}
{{- if and (eq (include "berth.runMode" .) "off") (eq (include "berth.podMode" .) "off") -}}
{{- fail "kinds.run.mode and kinds.pod.mode are both off: set kinds.pod.mode to read or schedule" -}}
{{- end -}}
{{- if and .Values.schedulerConfig (eq (include "berth.podMode" .) "off") -}}
{{- fail "schedulerConfig: needs kinds.pod.mode read or schedule" -}}
{{- end -}}
{{- with include "berth.extender" . | fromJson -}}
{{- if or (eq $.Values.role "reader") (eq (include "berth.podMode" $) "off") -}}
{{- fail "extender.enabled: needs role scheduler, and kinds.pod.mode read or schedule" -}}
{{- end -}}
{{- if and (eq $.Values.auth "none") (ne $.Values.tls.mode "disabled") (eq .clientCAConfigMap "kube-root-ca.crt") -}}
{{- fail "extender.clientCAConfigMap: with auth none, every kubelet's certificate could bind Pods: name a CA of your own" -}}
{{- end -}}
{{- end -}}
{{- if get (.Values.config | default dict) "extenderListen" -}}
{{- fail "config.extenderListen: the roles depend on it: set the value extender.enabled instead" -}}
{{- end -}}
{{- range $path := list "role" "events" "auth" "leaseName" "leaseNamespace" "kinds.run.mode" "kinds.pod.mode" "kinds.pod.allocateDevices" "groups.podGroup" "groups.compositePodGroup" "preemption.enabled" -}}
{{- $given := $.Values.config -}}
{{- range splitList "." $path -}}
{{- $given = get (kindIs "map" $given | ternary $given dict) . -}}
{{- end -}}
{{- if toString $given -}}
{{- fail (printf "config.%s: the roles depend on it: set the value %s%s instead" $path (hasPrefix "lease" $path | ternary "leaderElection." "") $path) -}}
{{- end -}}
{{- end -}}
