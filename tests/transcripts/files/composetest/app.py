return 'Hello World! I have been seen {} times.\n'.format(count)
