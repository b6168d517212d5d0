# The limits of `make bench NAME=gangs`, on Berth's figure divided by kube-scheduler's. See ../limits.yaml.
# A backlog is judged by the entries of the nearest size.
- name: CPU for a finished job, 30 waiting
  limit: {at_most: 3}
  goal: {at_most: 1}
- name: jobs started, 30 waiting
  limit: {at_least: 0.95}
- name: an unrelated Pod's median wait, 30 waiting
  limit: {at_most: 2}
  goal: {at_most: 1}
- name: CPU for a finished job, 300 waiting
  limit: {at_most: 1}
- name: jobs started, 300 waiting
  limit: {at_least: 0.95}
- name: an unrelated Pod's median wait, 300 waiting
  limit: {at_most: 1.6}
  goal: {at_most: 1}
