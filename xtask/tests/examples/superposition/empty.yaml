graph: empty
