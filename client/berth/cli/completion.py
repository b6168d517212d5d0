"""`berth completion`: prints the shell completion script that click generates."""

import click
from click.shell_completion import get_completion_class

_EXAMPLES = """\b
Examples:
  source <(berth completion bash)
  berth completion zsh > "${fpath[1]}/_berth"
  berth completion fish > ~/.config/fish/completions/berth.fish
"""


@click.command(epilog=_EXAMPLES)
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
@click.pass_context
def completion(context: click.Context, shell: str) -> None:
    """Print a script that completes commands and options in bash, zsh or fish."""
    completion_class = get_completion_class(shell)
    assert completion_class is not None, "click supports each of these shells"
    root = context.find_root()
    completer = completion_class(root.command, ctx_args={}, prog_name="berth", complete_var="_BERTH_COMPLETE")
    click.echo(completer.source())
