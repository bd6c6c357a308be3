people:
