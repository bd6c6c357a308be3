# The desired state of this host. The agent applies this file when it starts, and again after each change of the file.
#
#   quorate check /etc/quorate/site.yaml     list all mistakes in this file
#   quorate status                           show what the agent is doing
#
# The graph is empty, so the agent changes nothing. To manage a file, remove the first # from the lines below `graph`.

language: 3
graph: site
#resources:
#  file:
#  - name: /etc/motd
#    content: "kept by quorate\n"
