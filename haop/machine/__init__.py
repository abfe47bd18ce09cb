"""All stacks of one Docker engine, protected as one: `haop protect --all`, and what follows it. Begin with `records`.

A stack with PostgreSQL keeps a project of its own, and this package only runs haop's commands for it. Any other stack
is a `file_stack`: it has only snapshots, and shares one guard with its like.

- What there is: `discovery` asks Docker, `members` keeps the machine's record true to that, and `findings` judges it.
- What is stored: `home` is the folder of the records, and `index` is their encrypted copy in the store.
- The commands: `plan` and `protect`, `move`, `drill`, and `restore` with `restore_plan` and `restore_stack`.
  Each gives a stack a process of its own, through `children`.
- The guard: `guard` is its program, and `guard_container` starts it. A new stack joins through `on_host`.
"""
