{{/*
Values that depend on the cluster. `helm upgrade --reuse-values` does not add the keys of a newer chart, so each
template here also has the default of its key.
*/}}

{{- define "berth.runMode" -}}
{{- dig "run" "mode" "auto" .Values.kinds -}}
{{- end -}}

{{/* The values of the extender as JSON: an empty object if it is off. */}}
{{- define "berth.extender" -}}
{{- $defaults := dict "port" 8888 "clientCAConfigMap" "kube-root-ca.crt" "clientName" "system:kube-scheduler" -}}
{{- $given := merge (deepCopy (.Values.extender | default dict)) $defaults -}}
{{- toJson (ternary $given dict ($given.enabled | default false)) -}}
{{- end -}}

{{/* "true" if the server may taint Nodes, and otherwise empty. */}}
{{- define "berth.taintsNodes" -}}
{{- $wanted := or (.Values.preemption).taintNodes ((.Values.config).preemption).taintNodes -}}
{{- $schedules := and (eq .Values.role "scheduler") (eq (include "berth.podMode" .) "schedule") -}}
{{- if and $wanted $schedules (.Values.preemption).enabled }}true{{ end -}}
{{- end -}}

{{- define "berth.podMode" -}}
{{- $mode := .Values.kinds.pod.mode | default "auto" -}}
{{- $apis := .Capabilities.APIVersions -}}
{{- /* `helm template --api-versions` takes either form. */ -}}
{{- $served := or ($apis.Has "kruntimes.io/v1alpha1/Run") ($apis.Has "kruntimes.io/v1alpha1") -}}
{{- if ne $mode "auto" -}}
{{- $mode -}}
{{- else if and $served (ne (include "berth.runMode" .) "off") (not (include "berth.extender" . | fromJson)) -}}
off
{{- else -}}
read
{{- end -}}
{{- end -}}

{{/* OpenShift's restricted-v2 assigns IDs from the namespace's range, and refuses others. IDs that the user set stay. */}}
{{- define "berth.podSecurityContext" -}}
{{- $context := deepCopy (.Values.podSecurityContext | default dict) -}}
{{- $openshift := hasKey .Values "openshift" | ternary .Values.openshift "auto" | toString -}}
{{- if or (eq $openshift "true") (and (eq $openshift "auto") (.Capabilities.APIVersions.Has "security.openshift.io/v1")) -}}
{{- range list "runAsUser" "runAsGroup" "fsGroup" -}}
{{- if eq (int (get $context .)) 65532 -}}
{{- $_ := unset $context . -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toYaml $context -}}
{{- end -}}
